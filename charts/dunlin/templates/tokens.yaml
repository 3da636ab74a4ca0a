{{- $values := .Values.admin | default dict }}
{{- $admin := dict "name" "admin" "scopes" (concat (list "cluster:admin" "metrics:read") ($values.extraScopes | default list) | uniq) }}
{{- $tokens := concat (list $admin (dict "name" "metrics" "scopes" (list "metrics:read"))) ($values.tokens | default list) }}
{{- if $values.plainTokens }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dunlin.metadata" (list . "tokens") | nindent 2 }}
data:
  references: |
    {{- range $tokens }}
    {{ .sha256 | default (printf "file:/tokens/%s-token" .name) }} {{ join "," .scopes }} {{ .name }}
    {{- end }}
{{- else if not $values.existingSecret }}
{{- $old := (lookup "v1" "Secret" (include "dunlin.namespace" .) (include "dunlin.tokens" .)).data | default dict }}
{{- $lines := "" }}
apiVersion: v1
kind: Secret
metadata: {{- include "dunlin.metadata" (list . "tokens") | nindent 2 }}
data:
  {{- range $tokens }}
  {{- $hash := .sha256 }}
  {{- if not $hash }}
  {{- $key := printf "%s-token" .name }}
  {{- $token := get $old $key | b64dec | default (printf "dunlin_%s" (randAlphaNum 43)) }}
  {{- $hash = sha256sum $token }}
  {{ $key }}: {{ b64enc $token }}
  {{- end }}
  {{- $lines = printf "%s%s %s %s\n" $lines $hash (join "," .scopes) .name }}
  {{- end }}
  # What gateways and nodes read: the hash of each token, its scopes and its name.
  admin-tokens: {{ b64enc $lines }}
{{- end }}
