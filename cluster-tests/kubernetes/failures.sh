# Checks of scripts/kubernetes about an operator's mistakes, and about lost machines.

all_pods() { pods node metadata.uid && pods gateway metadata.uid && pods nats metadata.uid; }
# Everything that a refused change must leave as it is.
installed() { all_pods && secret gateway gateway.toml && kube get statefulsets,deployments -o jsonpath='{.items[*].spec.template}'; }

refused_by() { # JOB TEXT COMMAND...: the command fails, the log of the Job has the text, and nothing has changed
    local before
    before=$(installed)
    ! "${@:3}" || fail "$1 has not refused: $2"
    kube logs "job/$release-$1" >"$log/refused"
    grep -q "$2" "$log/refused" || fail "$1 does not say '$2': $(cat "$log/refused")"
    is "$before" installed || fail "something has changed although $1 has refused"
    say "  $(grep "$2" "$log/refused" | tail -n 1 | cut -c 1-200)"
}

not_rendered() { # TEXT VALUES...: Helm refuses the values with this text, and nothing has changed
    local before
    before=$(installed)
    ! chart "${@:2}" || fail "Helm has not refused: $1"
    tail -n 2 "$log/helm" | grep -q "$1" || fail "Helm does not say '$1': $(tail -n 5 "$log/helm")"
    is "$before" installed || fail "something has changed although Helm has refused: $1"
}

typo() {
    mistype() {
        refused_by gateway-config allowed_origin chart --wait --set-json 'apps=[{"id":"app-id","key":"app-key","allowed_origin":["https://shop.example.com"]}]'
        refused_by gateway-config history_publication chart --set-json 'namespaces=[{"match":"a-*","history_publication":1}]'
        refused_by node-config 'disk_wait' chart --set node.config.disk_wait=5
        refused_by nats-config 'Duplicate user' chart --set nats.users.node=gateway
        refused_by node-check 'would be called other' chart --set cluster=other
        refused_by node-check 'not found either' chart --set clusterDomain=cluster.lokal
        not_rendered 'no Secret mistyped' --set-json 'apps=[{"id":"app-id","key":"app-key","secret":{"secretKeyRef":{"name":"mistyped","key":"a"}}}]'
        not_rendered 'no Secret mistyped' --set-json 'node.extraVolumes=[{"name":"a","secret":{"secretName":"mistyped"}}]'
        not_rendered 'no ConfigMap mistyped' --set 'node.envFrom[0].configMapRef.name=mistyped'
        kube create secret generic only-admin --from-literal "admin-token=$admin" >/dev/null
        not_rendered 'no key metrics-token' --set admin.existingSecret=only-admin --set admin.plainTokens=true
        not_rendered 'Keep 4Gi' --set node.persistence.size=8Gi --set gateway.podLabels.changed=too
        not_rendered 'persistence.storageClass' --set node.persistence.storageClass=fast
        chart --set node.persistence.size=4096Mi
    }
    during "$(service)" mistype
}

imageless() { # an installation with a wrong image is mended by an upgrade, although its pods refuse the check
    have_addresses() { [ "$(pods node status.podIP | wc -w)" = 3 ]; }
    chart --set image.tag=mistyped --set image.pullPolicy=Never
    await 120 'pods of the nodes' have_addresses
    chart &
    # A StatefulSet does not replace pods that have never been ready.
    await 120 'the new image' is "dunlin:$version" kube get statefulset $release-node -o jsonpath='{.spec.template.spec.containers[0].image}'
    kube delete pods -l app.kubernetes.io/component=node >/dev/null
    wait $! || fail 'the upgrade was refused'
    credentials
    delivers
}

visit_dashboard() { # prints its headline, or fails
    local get=(curl --silent --fail --max-time 5 --header "Authorization: Bearer $admin")
    $ENTER "${get[@]}" --output /dev/null "$1/" && $ENTER "${get[@]}" "$1/admin/findings" | sed 's/^{"headline":"\([^"]*\)".*/\1\n/'
}

power() { # each machine in turn, with the default values
    [ -n "${POWER_OFF:-}" ] || { say '  skipped: POWER_OFF is not set' && return; }
    local machine surviving dashboard longest
    install
    dashboard=$(service dashboard):9611
    off() {
        local other lost
        other=$(pods node spec.nodeName | xargs -n 1 | grep -vx "$machine" | head -n 1)
        lost=$(kube get pods --field-selector "spec.nodeName=$machine" -o name)
        $POWER_OFF "$machine" >>"$log/power" 2>&1
        kubectl wait --for=condition=Ready=Unknown --timeout=80s "node/$machine" >/dev/null
        kube wait --for=condition=Ready=False --timeout=30s $lost >/dev/null
        # Two of three nodes are left: none of them may be evicted.
        ! kubectl drain "$other" --ignore-daemonsets --delete-emptydir-data --pod-selector app.kubernetes.io/component=node \
            --timeout 5s >"$log/refused" 2>&1 || fail 'a second node could be evicted'
        grep -q 'disruption budget' "$log/refused" || fail "the drain failed for another reason: $(cat "$log/refused")"
        uncordon
        for _ in $(seq 40); do visit_dashboard "$dashboard" >"$log/headline" || fail 'the dashboard has not loaded'; done
        say "  the dashboard has loaded 40 times: $(cat "$log/headline")"
    }
    for machine in $(pods node spec.nodeName); do
        surviving=$(kube get pods -l app.kubernetes.io/component=gateway -o jsonpath='{range .items[*]}{.spec.nodeName} http://{.status.podIP}:6001{"\n"}{end}' |
            grep -v "^$machine " | cut -d' ' -f2 | paste -sd,)
        background pauses env DUNLIN_URL="${surviving%%,*}" DUNLIN_URLS="$surviving" PUSHER_APP_SECRET="${app#*:*:}" node cluster-tests/clients/kubernetes/pauses.mjs
        await 30 'a message in each channel' grep -qs '^served' "$log/pauses"
        during "$surviving" off
        grep -q '^announced gaps *0$' "$log/load" || fail "clients had gaps: $(cat "$log/load")"
        stop pauses
        longest=$(tail -n 1 "$log/pauses")
        say "  without $machine, the longest pause of a channel was $longest ms"
        [ "$longest" -le 15000 ] || fail 'at most 15 s were expected'
        $POWER_ON "$machine" >>"$log/power" 2>&1
        kubectl wait --for=condition=Ready --timeout=80s "node/$machine" >/dev/null
        settled
        await 120 'a protected cluster' is_protected
    done
}
is_protected() { ask status --can-restart >/dev/null 2>&1; }
