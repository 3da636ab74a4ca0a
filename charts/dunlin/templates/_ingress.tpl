{{/* An Ingress for a Service of the same name. Takes a map with `root`, `name`, `port`, `path`, `values`, `preset`, and further `prefixes`. */}}
{{- define "dunlin.ingress" }}
{{- $ := .root }}
{{- $backend := dict "service" (dict "name" (printf "%s-%s" (include "dunlin.name" $) .name) "port" (dict "name" .port)) }}
{{- $paths := list (dict "path" .path "pathType" (.values.pathType | default "Prefix") "backend" $backend) }}
{{- range .prefixes }}{{ $paths = append $paths (dict "path" . "pathType" "Prefix" "backend" $backend) }}{{ end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- include "dunlin.metadata" (list $ .name (dict "annotations" (merge dict (.values.annotations | default dict) .preset))) | nindent 2 }}
spec:
  {{- with .values.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .values.tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range .values.hosts | default (list "") }}
    - http:
        paths: {{- toYaml $paths | nindent 10 }}
      {{- with . }}
      host: {{ quote . }}
      {{- end }}
    {{- end }}
{{- end }}
