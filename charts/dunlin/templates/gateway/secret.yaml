{{- if not .Values.gateway.existingSecret }}
{{- $old := (lookup "v1" "Secret" (include "dunlin.namespace" .) (include "dunlin.gateway.secret" .)).data | default dict }}
{{- $apps := list }}
{{- $credentials := dict }}
{{- range .Values.apps }}
{{- $name := printf "app.%s" .id }}
{{- /* A secret that an earlier release has generated is kept. */}}
{{- $kept := regexReplaceAll "^[^:]*:[^:]*:" (get $old $name | b64dec) "" }}
{{- $secret := .secret | default $kept | default (randAlphaNum 32) }}
{{- $apps = append $apps (set (deepCopy .) "secret" (deepCopy $secret)) }}
{{- if kindIs "string" $secret }}
{{- $_ := set $credentials $name (printf "%s:%s:%s" .id .key $secret) }}
{{- end }}
{{- end }}
{{- include "dunlin.references" (list $apps dict) }}
apiVersion: v1
kind: Secret
metadata: {{- include "dunlin.metadata" (list . "gateway") | nindent 2 }}
data:
  gateway.toml: {{ include "dunlin.gateway.file" (list . $apps) | b64enc }}
  # Each app whose secret is not a reference, as ID:KEY:SECRET, the format of DUNLIN_APP.
  {{- range $name, $value := $credentials }}
  {{ $name }}: {{ $value | b64enc }}
  {{- end }}
{{- end }}
