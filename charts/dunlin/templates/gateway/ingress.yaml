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
    "alb.ingress.kubernetes.io/target-group-attributes" (printf "deregistration_delay.timeout_seconds=%s" (include "dunlin.gateway.drain" $)))
  "gce" dict
}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "dunlin.metadata" (list $ "gateway") | nindent 2 }}
  {{- with merge (deepCopy .annotations) (get $presets .preset) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range .hosts | default (list "") }}
    - http:
        paths:
          - path: /{{ if ($.Values.mastodon).enabled }}api/v1/streaming{{ end }}
            pathType: Prefix
            backend: { service: { name: {{ include "dunlin.name" $ }}-gateway, port: { name: client } } }
      {{- with . }}
      host: {{ . | quote }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
