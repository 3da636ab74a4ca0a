{{- if .Values.metrics.dashboards }}
{{- $files := .Files.Glob "monitoring/dashboards/*.json" }}
{{- if not $files }}{{ fail "metrics.dashboards: this copy of the chart lacks monitoring/dashboards." }}{{ end }}
{{- range $path, $_ := $files }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dunlin.metadata" (list $ "dashboard" (base $path | trimPrefix "dunlin-" | trimSuffix ".json") (dict "labels" $.Values.metrics.dashboardLabels)) | nindent 2 }}
data:
  {{ base $path }}: {{ $.Files.Get $path | quote }}
{{- end }}
{{- end }}
