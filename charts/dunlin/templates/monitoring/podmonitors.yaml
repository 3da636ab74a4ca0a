{{- if .Values.metrics.podMonitor }}
{{- range tuple "gateway" "node" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "dunlin.metadata" (list $ . (dict "labels" $.Values.metrics.labels)) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "dunlin.selector" (list $ .) | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      interval: {{ $.Values.metrics.interval }}
      authorization: { credentials: { name: {{ include "dunlin.tokens" $ | quote }}, key: metrics-token } }
      # The operator would replace the label `endpoint` of webhooks.
      honorLabels: true
      # Rules and dashboards expect these names of jobs.
      relabelings: [{ targetLabel: job, replacement: dunlin-{{ . }} }]
{{- end }}
{{- end }}
