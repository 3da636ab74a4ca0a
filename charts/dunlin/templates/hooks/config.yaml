{{- /* Each new image reads its new configuration. Running gateways would only keep their old apps. */}}
{{- if include "dunlin.hook.isOn" (list . "check") }}
{{- $events := "pre-upgrade,pre-rollback" }}
{{- $values := deepCopy .Values }}
{{- $root := dict "Values" $values "Release" .Release "Chart" .Chart "Capabilities" .Capabilities }}
{{- $files := dict }}
{{- include "dunlin.hook.standIns" (list . "gateway" (list $values.apps $values.gateway.config) "" $files) }}
{{- include "dunlin.hook.standIns" (list . "node" $values.node.config "" $files) }}
{{- $_ := set $files "stand-in" "stand-in" }}
{{- range $role := tuple "gateway" "node" }}
{{- $own := index $values $role }}
{{- include "dunlin.hook.passwordFile" (list $ $role $own.config "bus_password_file") }}
{{- range $own.extraEnv }}{{ if eq .name "DUNLIN_BUS_PASSWORD_FILE" }}{{ include "dunlin.hook.passwordFile" (list $ $role . "value") }}{{ end }}{{ end }}
{{- end }}
{{- range $values.apps }}{{ $_ := set . "secret" (.secret | default (sha256sum .id)) }}{{ end }}
{{- $_ := set $files "gateway.toml" (empty $values.gateway.existingSecret | ternary (include "dunlin.gateway.file" (list $root $values.apps)) "") }}
{{- $_ := set $files "node.toml" (include "dunlin.node.config" $root) }}
{{- if .Values.nats.enabled }}{{ $_ := set $files "nats.conf" (include "dunlin.nats.config" .) }}{{ end }}
apiVersion: v1
kind: Secret
metadata: {{- include "dunlin.hook.metadata" (list . "config" "check" $events -2) | nindent 2 }}
data:
  {{- range $name, $text := $files }}
  {{ $name }}: {{ b64enc $text | quote }}
  {{- end }}
{{- range $role := .Values.nats.enabled | ternary (list "gateway" "node" "nats") (list "gateway" "node") }}
{{- $own := index $values $role }}
{{- /* A variable that is made of others may lack them here. One that is half of a pair must stay. */}}
{{- $extra := list }}
{{- range $own.extraEnv }}
{{- $isComposed := contains "$(" (toString .value) }}
{{- if and (or $isComposed .valueFrom) (regexMatch "^DUNLIN_(BUS_(USER|PASSWORD|PASSWORD_FILE|CERT|KEY)|TLS_(CERT|KEY))$" .name) }}
{{- $extra = append $extra (dict "name" .name "value" "/config/stand-in") }}
{{- else if not $isComposed }}{{ $extra = append $extra . }}
{{- end }}
{{- end }}
{{- $env := include "dunlin.variables" (list (include (printf "dunlin.%s.env" $role) $) (dict "extraEnv" $extra)) | fromYamlArray }}
{{- range $env }}
{{- if has .name (list "DUNLIN_BUS_PASSWORD" "GATEWAY_SECRET" "NODE_SECRET" "ROUTE_SECRET") }}{{ $_ := set (unset . "valueFrom") "value" "stand-in" }}{{ end }}
{{- include "dunlin.hook.optional" .valueFrom }}
{{- end }}
{{- range $own.envFrom }}{{ include "dunlin.hook.optional" . }}{{ end }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "dunlin.hook.metadata" (list $ $role "config" $events -1) | nindent 2 }}
spec:
  backoffLimit: 0
  {{ include "dunlin.hook.deadline" 0 }}
  template: {{- include "dunlin.hook.pod" (dict "root" $ "name" (printf "%s-config" $role) "container" $role
    "image" $own.image
    "args" (eq $role "nats" | ternary (list "-t" "--config=/config/nats.conf") (list "config" $role "--config" (printf "/config/%s.toml" $role)))
    "env" $env "envFrom" $own.envFrom "secret" (printf "%s-config-check" (include "dunlin.name" $))) | nindent 4 }}
{{- end }}
{{- end }}
