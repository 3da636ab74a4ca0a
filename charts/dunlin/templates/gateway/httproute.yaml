{{- with .Values.gateway.httpRoute }}
{{- if .enabled }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{- include "dunlin.metadata" (list $ "gateway" (dict "annotations" .annotations)) | nindent 2 }}
spec:
  parentRefs: {{- toYaml .parentRefs | nindent 4 }}
  {{- with .hostnames }}
  hostnames: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    # WebSockets and event streams, which never end by themselves.
    - matches: [{ path: { type: PathPrefix, value: {{ if ($.Values.mastodon).enabled }}/api/v1/streaming{{ else }}/app{{ end }} } }]
      timeouts: { request: 0s }
      backendRefs: [{ name: {{ include "dunlin.name" $ }}-gateway, port: {{ $.Values.gateway.service.port }} }]
    {{- if not ($.Values.mastodon).enabled }}
    # The HTTP API.
    - matches: [{ path: { type: PathPrefix, value: /apps } }]
      timeouts: { request: 30s }
      backendRefs: [{ name: {{ include "dunlin.name" $ }}-gateway, port: {{ $.Values.gateway.service.port }} }]
    {{- end }}
    {{- range include "dunlin.gateway.centrifugePaths" $ | fromJsonArray }}
    - matches: [{ path: { type: PathPrefix, value: {{ . }} } }]
      timeouts: { request: {{ eq . "/connection" | ternary "0s" "30s" }} }
      backendRefs: [{ name: {{ include "dunlin.name" $ }}-gateway, port: {{ $.Values.gateway.service.port }} }]
    {{- end }}
{{- end }}
{{- end }}
