{{- include "dunlin.validate" . -}}
{{- if ne (toString (.Values.serviceAccount).create) "false" }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dunlin.metadata" (list . "account" (dict "name" (include "dunlin.serviceAccount" .) "annotations" (.Values.serviceAccount).annotations)) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
