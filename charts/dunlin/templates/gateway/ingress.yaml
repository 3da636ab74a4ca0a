{{- with .Values.gateway.ingress }}
{{- if .enabled }}
{{- $presets := dict
  "none" dict
  "nginx" (dict "nginx.ingress.kubernetes.io/proxy-read-timeout" "3600" "nginx.ingress.kubernetes.io/proxy-send-timeout" "3600")
  "haproxy" (dict "haproxy.org/timeout-tunnel" "1h" "haproxy-ingress.github.io/timeout-tunnel" "1h")
  "alb" (dict
    "alb.ingress.kubernetes.io/target-type" "ip"
    "alb.ingress.kubernetes.io/healthcheck-path" (include "dunlin.gateway.health" $)
    "alb.ingress.kubernetes.io/load-balancer-attributes" "idle_timeout.timeout_seconds=3600"
    "alb.ingress.kubernetes.io/target-group-attributes" (printf "deregistration_delay.timeout_seconds=%s" (include "dunlin.gateway.deregistration" $)))
  "gce" dict
}}
{{- $path := .path | default (($.Values.mastodon).enabled | default false | ternary "/api/v1/streaming" "/") }}
{{- $prefixes := eq $path "/" | ternary list (without (include "dunlin.gateway.centrifugePaths" $ | fromJsonArray) $path) }}
{{- include "dunlin.ingress" (dict "root" $ "name" "gateway" "port" "client" "path" $path "prefixes" $prefixes "values" . "preset" (get $presets .preset)) }}
{{- end }}
{{- end }}
