{{- if .Values.metrics.prometheusRule }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "dunlin.metadata" (list . "rules" (dict "labels" .Values.metrics.labels)) | nindent 2 }}
spec: {{- .Files.Get "monitoring/rules.yaml" | required "metrics.prometheusRule: this copy of the chart lacks monitoring/rules.yaml." | nindent 2 }}
{{- end }}
