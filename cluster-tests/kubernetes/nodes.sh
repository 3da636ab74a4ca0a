# Checks of scripts/kubernetes about nodes: upgrades that must keep their majority, their machines, their dashboard.

is_ready() { kube get pod "$1" -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}' 2>/dev/null; }
phase() { kube get pod "$1" -o jsonpath='{.status.phase}' 2>/dev/null; }

degraded() { # an upgrade while node 0 is down
    upgrade_without_node() {
        local before
        # Another program does not understand the arguments of a node, and ends.
        kube set image pod/$release-node-0 "node=$(pods nats 'spec.containers[0].image' | cut -d' ' -f1)" >/dev/null
        await 100 'node 0 to be down' is False is_ready $release-node-0
        before=$(pods node metadata.uid)
        chart --set gateway.podLabels.upgraded=once || fail 'an upgrade of the gateways alone was refused'
        ! chart --set node.podLabels.upgraded=once || fail 'an upgrade may stop a second node'
        kube logs job/$release-node-check >"$log/refused"
        grep -q "$release-node-0" "$log/refused" || fail "the refusal does not name the node: $(cat "$log/refused")"
        is "$before" pods node metadata.uid || fail 'a node was replaced'
        kube delete pod $release-node-0 >/dev/null
        settled
    }
    during "$(service)" upgrade_without_node
}

stuck() { # the rollback of an upgrade that has stopped at node 2
    undo_stuck_upgrade() {
        chart --set node.nodeSelector.absent=label
        await 100 'node 2 to find no machine' is Pending phase $release-node-2
        run_helm rollback $release || fail 'the rollback was refused'
        settled
    }
    during "$(service)" undo_stuck_upgrade
}

nats_servers() { kube get statefulset $release-nats -o jsonpath='{.spec.replicas}'; }

finish() { # under load, with a large room: two upgrades from OLDER, their rollback, and another upgrade, which a value finishes
    prepare_older
    # In 0.3.0, joins and leaves take places in a history.
    values+=(--set-json 'namespaces=[{"match":"room","history_publications":20000,"history_bytes":8000000}]')
    older_chart
    credentials
    delivers
    local servers
    servers=$(nats_servers)
    enter room --url "$(service)" --channel presence-room --rate 2 --reconnect-every 0s --sockets 0 --streams 0 --centrifuge 1000
    leads_to() { # VERSION COMMAND...
        "${@:2}" --timeout 10m
        settled
        runs "$1" || fail "not all pods run $1"
        is "$servers" nats_servers || fail "the release has had $servers NATS servers, and now has $(nats_servers)"
        say "  all pods run $1"
    }
    back_and_forth() {
        leads_to "$version" chart
        leads_to "$version" chart
        leads_to "$older_tag" run_helm rollback $release 1
        # Without --wait, the hook has to wait for the last gateway and node.
        leads_to "$version" chart --set hooks.finishUpgrade=true
    }
    during "$(service)" back_and_forth
    leave room
    for load in load room; do grep -q '^announced gaps *0$' "$log/$load" || fail "clients had gaps: $(cat "$log/$load")"; done
    ask upgrade | grep -q 'The upgrade is finished' || fail "$(ask upgrade)"
}

machines() { # three nodes on two machines
    local machine
    for machine in $(kubectl get nodes --field-selector spec.unschedulable=false -o name | tail -n +3); do kubectl cordon "$machine" >/dev/null; done
    values+=(--set nats.replicas=1 --set node.resources.requests.cpu=100m)
    are_apart() { # every shard has a standby on another machine than its owner
        { kube get pods -l app.kubernetes.io/component=node -o custom-columns=:metadata.name,:spec.nodeName --no-headers && ask shards list; } |
            awk 'NF == 2 { machine[$1] = $2 } $1 ~ /^[0-9]+$/ { shards++; if (!($3 in machine) || machine[$2] == machine[$3]) together++ }
                END { printf "%d of %d", together, shards; exit !shards || together }' >"$log/together"
    }
    judge() { # CASE
        [ "$(pods node spec.nodeName | xargs -n 1 | sort -u | wc -l)" = 2 ] || fail "two machines were expected: $(pods node spec.nodeName)"
        are_apart || fail "$1, $(cat "$log/together") shards are on one machine"
        say "  $1, $(cat "$log/together") shards are on one machine"
    }
    install
    judge 'without zones'
    empty_namespace
    # Kubernetes 1.35 and newer copy this label from the machine.
    install --set 'node.podLabels.topology\.kubernetes\.io/zone=zone.a'
    judge 'in one zone'
    uncordon
}

dashboard() { # loads while all nodes and gateways are replaced, and raises no alarm
    local url calm='Nothing needs attention|hands over its shards|restarts\. Other nodes serve|elect a leader|has restarted\.|still have the earlier settings|moving to another node'
    url=$(service dashboard):9611
    visit() { while sleep 0.2; do visit_dashboard "$url" || echo failed; done; }
    await 60 'a calm dashboard' is 'Nothing needs attention.' visit_dashboard "$url"
    observe visits visit
    restart statefulset/$release-node deployment/$release-gateway deployment/$release-dashboard
    dismiss
    say "  $(grep -c failed "$log/visits") of $(wc -l <"$log/visits") visits failed"
    ! grep -Ev "$calm" "$log/visits" | sort | uniq -c | grep . || fail 'these are no signs of a healthy rollout'
}
