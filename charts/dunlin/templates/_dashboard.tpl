{{/* The number of proxies behind the Service of the dashboard. The images of 0.1 and 0.2 have none. */}}
{{- define "dunlin.dashboard.replicas" -}}
{{- $replicas := (.Values.dashboard).replicas }}
{{- if kindIs "invalid" $replicas }}{{ regexMatch `^v?0\.[12](\.|$)` (.Values.image.tag | default "") | ternary 0 2 }}{{ else }}{{ int $replicas }}{{ end }}
{{- end }}
