# Checks of scripts/kubernetes about the number of gateways and the spread of their clients.

audience() { # NAME CLIENTS: pusher-js and EventSource clients at the Service, until `dissolve`
    background "$1" env DUNLIN_URL="$(service)" PUSHER_APP_SECRET="${app#*:*:}" node cluster-tests/clients/kubernetes/audience.mjs "$2"
    await 60 "$2 clients to subscribe" grep -qs '^subscribed\|Error' "$log/$1"
    grep -q '^subscribed' "$log/$1" || fail "$(cat "$log/$1")"
    say "  $2 clients $(grep '^subscribed' "$log/$1")"
}
reconnects() { (cd "$log" && cat "$@") | grep -c '^reconnected' || :; } # NAME...
dissolve() { # NAME
    stop "$1"
    say "  $(tail -n 1 "$log/$1"); $(reconnects "$1") reconnects"
}

replicas() { kube get deployment $release-gateway -o jsonpath='{.spec.replicas}'; }
of_gateways() { for address in $(pods gateway status.podIP); do metric "$address:9601" "$1"; done; } # METRIC
spread() { of_gateways dunlin_connected_clients | sort -rn | xargs; }
is_even() { # CLIENTS: all are connected, and the fullest gateway has at most 1.25 times the mean
    spread | awk -v all="$1" '{ for (n = 1; n <= NF; n++) sum += $n; exit !(sum == all && $1 <= 1.25 * all / NF) }'
}
becomes() { # GATEWAYS
    await 90 "$1 gateways" is "$1" replicas
    settled
}
keeps_number() { # WHAT COMMAND...: the number of gateways does not change, not even until the autoscaler corrects it
    local before seen
    before=$(replicas)
    observe numbers kubectl --namespace $namespace get deployment $release-gateway --watch -o jsonpath='{.spec.replicas}{"\n"}'
    await 10 'the number of gateways' test -s "$log/numbers"
    "${@:2}"
    settled
    kill "$(cat "$log/observer")"
    rm "$log/observer"
    seen=$(uniq "$log/numbers" | xargs)
    [ "$seen" = "$before" ] || fail "$1 changed the number of gateways: $seen"
    say "  $1: $before gateways throughout"
}

# For 2 to 4 gateways with 150 places each, and a target of 75. The chart of OLDER has these values, too.
autoscaled=(--set gateway.autoscaling.enabled=true --set gateway.autoscaling.connections=adapter --set-json gateway.autoscaling.fill=0.5
    --set gateway.autoscaling.minReplicas=2 --set gateway.autoscaling.maxReplicas=4 --set gateway.autoscaling.cpu=100)
prepare_autoscaling() { # ends the check on a cluster without custom metrics
    kubectl get --raw /apis/custom.metrics.k8s.io/v1beta2 >/dev/null 2>&1 || { say '  skipped: no custom metrics' && exit; }
    values+=(--set nats.replicas=1 --set gateway.connectionsMax=150 --set gateway.drain.windowSeconds=3
        --set-string 'gateway.podAnnotations.prometheus\.io/port=9601')
}
show_metrics() { [ -z "${METRICS_TOKEN:-}" ] || echo "$metrics" >"$METRICS_TOKEN"; }

autoscaling() { # two gateways that are almost full become four, and two again
    local start moves sent_on
    prepare_autoscaling
    values+=(--set gateway.autoscaling.behavior.scaleDown.stabilizationWindowSeconds=10
        --set-json 'gateway.autoscaling.behavior.scaleDown.policies=[{"type":"Pods","value":1,"periodSeconds":15}]')
    install
    audience staying 120
    audience leaving 160
    say "  clients of each gateway: $(spread)"
    show_metrics
    # Nothing waits for the nodes here, so that the next clients come before the first ones have moved.
    chart "${autoscaled[@]}" --set hooks.removeNodes=false
    await 90 '4 ready gateways' is 4 kube get deployment $release-gateway -o jsonpath='{.status.readyReplicas}'
    start=$SECONDS
    # The Service gives half of them to the first two gateways, which have 20 places left.
    audience late 80
    [ "$(awk '/^subscribed/ { print $4 }' "$log/late")" -le 5000 ] || fail 'clients waited for more than 5 s'
    sent_on=$(of_gateways dunlin_clients_sent_on_total | awk '{ sum += $1 } END { print sum }')
    [ "$sent_on" -gt 0 ] || fail 'no client has met a gateway that sent it on'
    say "  sent on $sent_on times; clients of each gateway: $(spread)"
    await $((start + 120 - SECONDS)) 'an even spread' is_even 360
    say "  even after $((SECONDS - start)) s: $(spread)"
    is_calm() { moves=$(reconnects staying leaving late) && sleep 20 && is "$moves" reconnects staying leaving late; }
    await 40 'that no client moves for 20 s' is_calm
    is_even 360 || fail "the spread did not stay even: $(spread)"
    say "  no client moves after $moves moves: $(spread)"
    dissolve late
    dissolve leaving
    becomes 2
    await 120 'an even spread' is_even 120
    say "  clients of each gateway: $(spread)"
    dissolve staying
}

rollback() { # the autoscaler takes over three gateways, and adds one between an upgrade and its rollback
    prepare_autoscaling
    install --set gateway.replicas=3
    show_metrics
    audience first 200
    keeps_number 'turning autoscaling on' chart "${autoscaled[@]}"
    keeps_number 'the upgrade' chart "${autoscaled[@]}" --set gateway.config.activity_timeout_s=60
    audience second 80
    becomes 4
    keeps_number 'the rollback' run_helm rollback $release
    dissolve first
    dissolve second
}

crowded() { # a rollback to before autoscaling, whose two gateways cannot hold the clients
    prepare_autoscaling
    install
    show_metrics
    audience first 280
    chart "${autoscaled[@]}"
    becomes 4
    audience second 60
    refused_by node-check '340 clients are connected.*hooks.checkClients=false' run_helm rollback $release 1
    is 4 replicas || fail "the refused rollback has left $(replicas) gateways"
    # Helm leaves a refused rollback pending, which blocks upgrades.
    keeps_number 'the return to the deployed revision' run_helm rollback $release 2
    dissolve second
    # Four such gateways have 276 places for 280 clients.
    chart "${autoscaled[@]}" --set gateway.connectionsMax=69 --set hooks.checkClients=false ||
        fail 'the check cannot be turned off'
}

older_chart() { # installs or upgrades the release OLDER
    local folder=$log/older/charts/dunlin
    chart --set-string image.tag="$older_tag"
}
# Until the next release, the sources have the version of OLDER too.
older_tag=${OLDER:-}-released
prepare_older() { # ends the check without an earlier release
    [ -n "${OLDER:-}" ] || { say '  skipped: OLDER is not set' && exit; }
    [ ! -e "$log/older" ] || return 0
    local binary=${OLDER_BINARY:-$(scripts/older "$OLDER")}
    mkdir "$log/older"
    git archive "$(scripts/older --commit "$OLDER")" charts | tar -x -C "$log/older"
    cp "$binary" "$log/older/dunlin"
    scripts/image "$log/older/dunlin" "dunlin:$older_tag" >>"$log/images"
    $LOAD_IMAGE "target/images/dunlin-$older_tag.tar" >>"$log/images" 2>&1
}
runs() { [ "$({ pods node 'spec.containers[0].image' && echo && pods gateway 'spec.containers[0].image'; } | xargs -n 1 | sort -u)" = "dunlin:$1" ]; }

older() { # from the chart and the binary of OLDER, and back, under an autoscaler
    prepare_autoscaling
    prepare_older
    values+=("${autoscaled[@]}")
    older_chart
    credentials
    show_metrics
    delivers
    audience first 200
    becomes 3
    keeps_number 'the upgrade' chart
    runs "$version" || fail 'pods of the earlier release are left'
    audience second 80
    becomes 4
    keeps_number 'the rollback' run_helm rollback $release 1
    runs "$older_tag" || fail 'pods of this version are left'
    dissolve first
    dissolve second
}

keda() { # asks for the number of clients as KEDA's scaler metrics-api does
    local url location token host
    render --set gateway.autoscaling.enabled=true --set gateway.autoscaling.connections=keda --api-versions keda.sh/v1alpha1 |
        node cluster-tests/clients/kubernetes/trigger.mjs >"$log/trigger"
    read -r url location token <"$log/trigger"
    token=$(kube get secret "${token%/*}" -o go-template="{{index .data \"${token#*/}\" | base64decode}}")
    host=$(echo "$url" | sed -n "s|^http://$release-\([a-z]*\)\.$namespace\.svc.*|\1|p")
    [ -n "$host" ] || fail "KEDA cannot reach $url from its own namespace"
    host=$(service "$host")
    figure() { # only the status 200 counts, and only a number
        $ENTER curl --silent --max-time 3 --connect-to "::${host#http://}:" --header "Authorization: Bearer $token" --write-out '\n%{http_code}' "$url" |
            node -e 'const lines = fs.readFileSync(0, "utf8").split("\n");
                console.log(lines.pop() === "200" && JSON.stringify(JSON.parse(lines.join(""))[process.argv[1]]))' "$location"
    }
    # KEDA asks rarely, so the first answer of a node must be right.
    is 0 figure || fail 'the first answer was not 0 clients'
    audience counted 30
    await 10 'the figure 30' is 30 figure
    for _ in $(seq 10); do is 30 figure || fail 'a node has another figure than 30'; done
    dissolve counted
    await 10 'the figure 0' is 0 figure
}
