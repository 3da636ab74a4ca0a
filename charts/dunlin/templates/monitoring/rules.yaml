{{- if .Values.metrics.prometheusRule }}
{{- $rules := .Files.Get "monitoring/rules.yaml" | required "metrics.prometheusRule: this copy of the chart lacks monitoring/rules.yaml." | fromYaml }}
{{- range $rules.groups }}
{{- range .rules }}
{{- with $notes := .annotations }}
{{- with $.Values.metrics.runbookUrl }}{{ $_ := set $notes "runbook_url" (printf "%s#%s" . ($notes.runbook | splitList "#" | last)) }}{{ end }}
{{- with $.Values.metrics.grafanaUrl }}{{ $_ := set $notes "dashboard_url" (printf "%s/d/%s" (trimSuffix "/" .) $notes.dashboard) }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "dunlin.metadata" (list . "rules" (dict "labels" .Values.metrics.labels)) | nindent 2 }}
spec: {{- toYaml $rules | nindent 2 }}
{{- end }}
