{{- /* A gateway with its own certificate has another name than its Service, so it cannot be tested in this way. */}}
{{- if and .Values.apps (not (or (.Values.mastodon).enabled .Values.gateway.existingSecret .Values.gateway.tls.existingSecret)) }}
{{- $app := first .Values.apps }}
{{- $url := printf "http://%s-gateway:%v" (include "dunlin.name" .) .Values.gateway.service.port }}
{{- $env := list (dict "name" "DUNLIN_APP" "valueFrom" (dict "secretKeyRef" (dict "name" (include "dunlin.gateway.secret" .) "key" (printf "app.%s" $app.id)))) }}
{{- if kindIs "map" $app.secret }}
{{- $env = list (dict "name" "APP_SECRET" "valueFrom" $app.secret) (dict "name" "DUNLIN_APP" "value" (printf "%s:%s:$(APP_SECRET)" $app.id $app.key)) }}
{{- end }}
{{- $pod := include "dunlin.hook.pod" (dict "root" . "name" "verify" "args" (list "verify" "--url" $url "--duration" "10s") "env" $env) | fromYaml }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: Pod
metadata: {{- include "dunlin.metadata" (list . "verify" (dict "labels" $pod.metadata.labels "annotations" (merge $hook ($pod.metadata.annotations | default dict)))) | nindent 2 }}
spec: {{- toYaml $pod.spec | nindent 2 }}
{{- end }}
