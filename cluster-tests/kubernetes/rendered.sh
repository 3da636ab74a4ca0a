# Checks of scripts/kubernetes with secrets that the operator has made.

# As `openssl rand` makes them, and worse. Only that of routes has to fit into a URL.
nats_secret() {
    kube create secret generic nats --from-literal 'gateway-password=ab/cd+ef== a@b,c:"$X" #{\n}%41ä' \
        --from-literal node-password=8e41aa07bc --from-literal 'route-password=123456+a@b:c==' >/dev/null
}

passwords() { # of NATS
    nats_secret
    install --set nats.existingSecret=nats --set nats.replicas=3
    local pod
    for pod in $(pods nats metadata.name); do
        kube logs "$pod" >"$log/nats"
        grep -q 'Route connection created' "$log/nats" || fail "$pod has no route"
        ! grep -i 'authentication error\|authorization violation' "$log/nats" || fail "$pod has met a wrong password"
    done
}

prepare_rendering() { # a chart that cannot read the cluster must not generate secrets
    local app_secret='a:b,c"d\e $F #ä'
    app=app-id:app-key:$app_secret admin=$(openssl rand -base64 24) metrics=$(openssl rand -base64 24)
    nats_secret
    kube create secret generic app --from-literal "secret=$app_secret" >/dev/null
    kube create secret generic tokens --from-literal "admin-token=$admin" --from-literal "metrics-token=$metrics" >/dev/null
    make_certificates
    kube create secret generic certificates --from-file "$log/ca.crt" --from-file "$log/tls.crt" --from-file "$log/tls.key" >/dev/null
    values+=(--set nats.existingSecret=nats --set admin.existingSecret=tokens --set admin.plainTokens=true
        --set node.certificates.source=existingSecret --set node.certificates.existingSecret=certificates
        --set-json 'apps=[{"id":"app-id","key":"app-key","secret":{"secretKeyRef":{"name":"app","key":"secret"}}}]'
        --set hooks.finishUpgrade=true)
}
sync() { render "$@" | node cluster-tests/clients/kubernetes/sync.mjs $namespace ${keep_secrets:-} >"$log/sync" 2>&1; }
must_sync() { sync --set node.replicas="$1" "${@:2}" || fail "$(cat "$log/sync")"; } # NODES [VALUES]

rendered() { # as by Argo CD: nothing is rendered with knowledge of the cluster
    local before
    prepare_rendering
    [ "$(render)" = "$(render)" ] || fail 'two renderings differ'
    must_sync 4
    delivers
    before=$(all_pods)
    during "$(service)" must_sync 4
    is "$before" all_pods || fail 'the second sync has replaced pods'

    refused_by gateway-config client_event sync --set node.replicas=4 --set 'apps[0].client_event=true'
    ! sync --set node.replicas=1 || fail 'three of four nodes may leave at once'
    grep -q "^Job/$release-node-check has failed" "$log/sync" || fail "$(cat "$log/sync")"
    is "$before" all_pods || fail 'the refused sync has replaced pods'
    say "  $(head -n 1 "$log/sync")"
    during "$(service)" must_sync 3
    [ "$(members)" = 3 ] || fail "the node that left is still a member: $(members)"
}

resync() { # rendered manifests leave the number of gateways to the autoscaler
    local before
    prepare_autoscaling
    prepare_rendering
    values+=("${autoscaled[@]}")
    show_metrics
    must_sync 3
    delivers
    audience first 200
    becomes 3
    before=$(all_pods)
    keeps_number 'the same manifests' must_sync 3
    is "$before" all_pods || fail 'the second sync has replaced pods'
    keeps_number 'a changed setting' must_sync 3 --set gateway.config.activity_timeout_s=60
    dissolve first
}

grow() { # from the defaults of OLDER to those of this chart, which cannot see that there is one NATS server
    local before keep_secrets=--keep-secrets
    prepare_older
    values+=(--set-json 'apps=[{"id":"app-id","key":"app-key","secret":"app-secret"}]')
    centrifuge=()
    folder=$log/older/charts/dunlin must_sync 3 --set-string image.tag="$older_tag"
    credentials
    delivers
    is 1 nats_servers || fail "one NATS server was expected: $(nats_servers)"
    twice() {
        must_sync 3
        settled
        is 3 nats_servers || fail "three NATS servers were expected: $(nats_servers)"
        before=$(all_pods)
        must_sync 3
        is "$before" all_pods || fail 'the second sync has replaced pods'
    }
    during "$(service)" twice
    grep -q '^announced gaps *0$' "$log/load" || fail "clients had gaps: $(cat "$log/load")"
}
