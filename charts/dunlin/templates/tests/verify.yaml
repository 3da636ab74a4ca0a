{{- /* A gateway with its own certificate has another name than its Service, so it cannot be tested in this way. */}}
{{- if not (or (.Values.mastodon).enabled .Values.gateway.existingSecret .Values.gateway.tls.existingSecret) }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "dunlin.metadata" (list . "verify") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "dunlin.pod" (list . "gateway") | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: verify
      {{- include "dunlin.container" . | nindent 6 }}
      args: [verify, --url, "http://{{ include "dunlin.name" . }}-gateway:{{ .Values.gateway.service.port }}", --duration, 10s]
      env:
        - name: DUNLIN_APP
          valueFrom: { secretKeyRef: { name: {{ include "dunlin.gateway.secret" . }}, key: app.{{ (first .Values.apps).id }} } }
{{- end }}
