{{/* Not empty unless a hook is turned off: (list $ "check"). */}}
{{- define "dunlin.hook.isOn" -}}
{{- if ne (get ((first .).Values.hooks | default dict) (last .) | toString) "false" }}true{{ end }}
{{- end }}

{{/* Metadata of a hook: (list $ "node" "check" "pre-upgrade" WEIGHT). */}}
{{- define "dunlin.hook.metadata" -}}
{{- $annotations := dict
  "helm.sh/hook" (index . 3)
  "helm.sh/hook-weight" (index . 4 | toString)
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- /* Not by default: with it, a hook that fails crashes versions 1.4.0 to 1.6.3 of Flux's helm-controller. */ -}}
{{- if ((first .).Values.hooks).printLogs }}{{ $_ := set $annotations "helm.sh/hook-output-log-policy" "hook-failed" }}{{ end -}}
{{- include "dunlin.metadata" (list (first .) (index . 1) (index . 2) (dict "annotations" $annotations)) -}}
{{- end }}

{{/*
The deadline of a Job whose command waits for so many seconds. Without one, a Job whose image cannot be pulled
never fails. Its pod gets ten minutes to start, because it may need a new machine.
*/}}
{{- define "dunlin.hook.deadline" -}}
activeDeadlineSeconds: {{ add . 600 }}
{{- end }}

{{/*
Not empty if Helm sees that the StatefulSet of the nodes runs no node, as after an installation with a wrong
image. From inside the cluster, such pods cannot be told from nodes behind a network policy.
*/}}
{{- define "dunlin.hook.noNodeRuns" -}}
{{- $namespace := include "dunlin.namespace" . }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace (printf "%s-node" (include "dunlin.name" .)) }}
{{- if and $set (not ($set.status).readyReplicas) }}
{{- $runs := false }}
{{- range until (max $set.spec.replicas (($set.status).replicas | default 0) | int) }}
{{- range ((lookup "v1" "Pod" $namespace (printf "%s-%d" $set.metadata.name .)).status).containerStatuses }}
{{- if and (eq .name "node") (.state).running }}{{ $runs = true }}{{ end }}
{{- end }}
{{- end }}
{{- if not $runs }}true{{ end }}
{{- end }}
{{- end }}

{{/*
The pod of a hook, which runs where gateways run. Takes a map with `root`, `name`, `args`, and optionally
`container` (its name), `image`, `env`, `envFrom`, `labels`, a `secret` for /config, and a `serviceAccount` whose
token it gets.
*/}}
{{- define "dunlin.hook.pod" -}}
{{- $ := .root -}}
{{- $hooks := $.Values.hooks | default dict -}}
metadata:
  labels: {{- merge (.labels | default dict) (include "dunlin.selector" (list $ .name) | fromYaml) ($hooks.podLabels | default dict) ($.Values.commonLabels | default dict) | toYaml | nindent 4 }}
  {{- with $hooks.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- /* Argo CD runs hooks before its first sync too, when the chart's account does not exist. */}}
  {{- if or .serviceAccount (eq (toString ($.Values.serviceAccount).create) "false") }}
  serviceAccountName: {{ .serviceAccount | default (include "dunlin.serviceAccount" $) | quote }}
  {{- end }}
  automountServiceAccountToken: {{ not (empty .serviceAccount) }}
  {{- include "dunlin.pod.basics" (list $ "gateway") | nindent 2 }}
  {{- with ($.Values.gateway.affinity).nodeAffinity }}
  affinity: {{- dict "nodeAffinity" . | toYaml | nindent 4 }}
  {{- end }}
  restartPolicy: Never
  containers:
    - name: {{ .container | default .name }}
      {{- include "dunlin.container" (list $ (.image | default $.Values.image)) | nindent 6 }}
      args: {{- toYaml .args | nindent 8 }}
      {{- with .env }}
      env: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .envFrom }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      {{- with $hooks.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- with .secret }}
      volumeMounts: [{ name: config, mountPath: /config, readOnly: true }]
  volumes: [{ name: config, secret: { secretName: {{ quote . }}, defaultMode: 0440 } }]
  {{- end }}
{{- end }}
