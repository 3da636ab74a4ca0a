# Part of scripts/kubernetes: records each connection that the kernels of the machines see, and holds it against the
# chart's NetworkPolicies. So they are tested also on a cluster that does not enforce them.

watchers=()
record_connections() {
    local machine all=(kubectl get --all-namespaces --watch)
    local pod='pod {.status.podIP} {.metadata.labels} {.spec.containers[0].ports}{"\n"}'
    for machine in $(kubectl get nodes -o jsonpath='{.items[*].metadata.name}'); do
        $ON_MACHINE "$machine" timeout 2h conntrack --event --event-mask NEW >>"$log/connections" 2>>"$log/conntrack" &
        watchers+=($!)
    done
    "${all[@]}" pods --field-selector "metadata.namespace=$namespace" -o jsonpath="$pod" >>"$log/connections" &
    watchers+=($!)
    "${all[@]}" services --field-selector "metadata.namespace=$namespace" -o jsonpath='service {.spec.clusterIP}{"\n"}' >>"$log/connections" &
    watchers+=($!)
}

stop_recording() { [ ${#watchers[@]} = 0 ] || kill "${watchers[@]}" 2>/dev/null || :; }

policies() { # the strictest ones that the checks should pass
    render --set networkPolicy.egress=true --set-json 'networkPolicy.clientsFrom=[{"podSelector":{"matchLabels":{"no":"pod"}}}]' \
        --set-json 'networkPolicy.monitoringFrom=[{"podSelector":{"matchLabels":{"no":"pod"}}}]' |
        node cluster-tests/clients/kubernetes/connections.mjs "$log/connections"
}
