{{/* Labels and annotations of pods: (list $ "gateway" ANNOTATIONS). */}}
{{- define "dunlin.pod.metadata" -}}
{{- $ := index . 0 -}}
{{- $values := index $.Values (index . 1) | default dict -}}
labels: {{- merge (include "dunlin.selector" . | fromYaml) ($values.podLabels | default dict) ($.Values.commonLabels | default dict) | toYaml | nindent 2 }}
annotations:
  {{- range $name, $text := merge (last .) ($values.podAnnotations | default dict) }}
  {{ toYaml $name }}: {{ quote $text }}
  {{- end }}
{{- end }}

{{/* What all pods have, also those of hooks: (list $ "gateway"). */}}
{{- define "dunlin.pod.basics" -}}
{{- $ := index . 0 -}}
{{- $values := index $.Values (index . 1) -}}
# Without this, a Service called dunlin sets variables such as DUNLIN_PORT.
enableServiceLinks: false
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not (kindIs "bool" $.Values.openshift | ternary $.Values.openshift ($.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- $security = merge $security (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
securityContext: {{- include "dunlin.overridden" (list $security $.Values.podSecurityContext) | nindent 2 }}
{{- $secrets := list }}
{{- range concat (($.Values.global).imagePullSecrets | default list) ($.Values.image.pullSecrets | default list) }}
{{- $secrets = append $secrets (kindIs "map" . | ternary . (dict "name" .)) }}
{{- end }}
{{- with uniq $secrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* A map with the keys of a second one, in which null removes a key: (list DEFAULTS VALUES). */}}
{{- define "dunlin.overridden" -}}
{{- $map := first . -}}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $map $key }}{{ else }}{{ $_ := set $map $key $value }}{{ end }}
{{- end }}
{{- toYaml $map }}
{{- end }}

{{/*
The anti-affinity that spreads the pods of a label selector over zones and machines. Not topologySpreadConstraints:
without a label for zones, the scheduler would ignore those for machines, too.
*/}}
{{- define "dunlin.pod.apart" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  - { weight: 100, podAffinityTerm: { topologyKey: topology.kubernetes.io/zone, labelSelector: {{ toJson . }} } }
  - { weight: 50, podAffinityTerm: { topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson . }} } }
{{- end }}

{{/* What the pods of gateways, nodes and NATS have in common: (list $ "gateway"). */}}
{{- define "dunlin.pod" -}}
{{- $ := index . 0 -}}
{{- $values := index $.Values (index . 1) -}}
serviceAccountName: {{ include "dunlin.serviceAccount" $ | quote }}
automountServiceAccountToken: false
{{ include "dunlin.pod.basics" . }}
{{- $labels := dict "matchLabels" (include "dunlin.selector" . | fromYaml) }}
{{- $apart := include "dunlin.pod.apart" $labels | fromYaml }}
{{- if eq ($values.spread | default "soft") "hard" }}
{{- $_ := set $apart "requiredDuringSchedulingIgnoredDuringExecution" (list (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $labels)) }}
{{- end }}
affinity: {{- merge (deepCopy ($values.affinity | default dict)) (dict "podAntiAffinity" $apart) | toYaml | nindent 2 }}
{{- with $values.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  - {{ hasKey . "labelSelector" | ternary . (merge (dict "labelSelector" $labels) .) | toJson }}
  {{- end }}
{{- end }}
{{- with $values.initContainers }}
initContainers: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* An image, and what its process may do: (list $ .Values.image). */}}
{{- define "dunlin.container" -}}
{{- $ := first . -}}
{{- $image := last . -}}
{{- $repository := $image.repository -}}
{{- with ($.Values.global).imageRegistry }}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") }}
{{- end -}}
image: {{ empty $image.digest | ternary (printf "%s:%s" $repository ($image.tag | default $.Chart.AppVersion)) (printf "%s@%s" $repository $image.digest) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- $security := dict "readOnlyRootFilesystem" true "allowPrivilegeEscalation" false "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{- include "dunlin.overridden" (list $security $.Values.securityContext) | nindent 2 }}
{{- end }}

{{/*
The chart's variables and then `extraEnv`, which replaces those of the same name, because server-side apply
refuses a name that occurs twice: (list YAML .Values.gateway).
*/}}
{{- define "dunlin.variables" -}}
{{- $extra := (last .).extraEnv | default list -}}
{{- $names := list -}}
{{- range $extra }}{{ $names = append $names .name }}{{ end -}}
{{- $kept := list -}}
{{- range (printf "env:\n%s" (first .) | fromYaml).env | required "the variables of a container are not valid YAML" }}
{{- if not (has .name $names) }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- concat $kept $extra | toYaml }}
{{- end }}

{{/* Variables of gateways and nodes: (list $ "gateway"). */}}
{{- define "dunlin.env" -}}
{{- $ := index . 0 -}}
{{- $component := index . 1 -}}
- name: DUNLIN_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: DUNLIN_CLUSTER
  value: {{ include "dunlin.cluster" $ | quote }}
- name: DUNLIN_ADMIN_TOKEN_FILE
  value: /tokens/{{ if ($.Values.admin).plainTokens }}references{{ else }}admin-tokens{{ end }}
- name: DUNLIN_LOG
  value: {{ $.Values.logFormat }}
{{- $values := index $.Values $component }}
{{- $cpu := (($values.resources).requests).cpu | default 0 | toString }}
{{- $cores := hasSuffix "m" $cpu | ternary (divf (trimSuffix "m" $cpu) 1000) (float64 $cpu) }}
{{- /* With a CPU limit, Dunlin follows that. The variable would override a configuration file. */}}
{{- if and $cores (not (or (($values.resources).limits).cpu (hasKey ($values.config | default dict) "workers") $values.existingSecret)) }}
- name: DUNLIN_WORKERS
  value: {{ ceil $cores | min 64 | quote }}
{{- end }}
{{- include "dunlin.bus.env" . }}
{{- end }}

{{/* Volumes of gateways and nodes, and where they are mounted: (list $ "gateway"). */}}
{{- define "dunlin.volumes" -}}
{{- $ := index . 0 -}}
- name: tokens
  {{- if ($.Values.admin).plainTokens }}
  projected:
    defaultMode: 0440
    sources:
      - configMap: { name: {{ include "dunlin.name" $ }}-tokens }
      - secret: { name: {{ include "dunlin.tokens" $ | quote }} }
  {{- else }}
  secret:
    secretName: {{ include "dunlin.tokens" $ | quote }}
    defaultMode: 0440
    items: [{ key: admin-tokens, path: admin-tokens }]
  {{- end }}
{{- include "dunlin.bus.volumes" $ }}
{{- with (index $.Values (index . 1)).extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "dunlin.volumeMounts" -}}
{{- $ := index . 0 -}}
- { name: tokens, mountPath: /tokens, readOnly: true }
{{- include "dunlin.bus.volumeMounts" $ }}
{{- with (index $.Values (index . 1)).extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}
