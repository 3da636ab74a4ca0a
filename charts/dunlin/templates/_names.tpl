{{/* Base of all names. It must not change after the installation: selectors and volumes depend on it. */}}
{{- define "dunlin.name" -}}
{{- $chart := .Values.nameOverride | default "dunlin" -}}
{{- $release := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) -}}
{{- .Values.fullnameOverride | default $release | replace "." "-" | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{- define "dunlin.namespace" -}}
{{- .Values.namespaceOverride | default .Release.Namespace -}}
{{- end }}

{{/* Name of the cluster on the bus. */}}
{{- define "dunlin.cluster" -}}
{{- .Values.cluster | default (include "dunlin.name" .) -}}
{{- end }}

{{/* Labels of all pods of a release. */}}
{{- define "dunlin.release" -}}
app.kubernetes.io/name: dunlin
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Labels of the pods of a component: (list $ "gateway"). */}}
{{- define "dunlin.selector" -}}
{{ include "dunlin.release" (index . 0) }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/*
Metadata of an object: (list $ "gateway"), or (list $ "gateway" "config") for a second object of a kind.
A map at the end has more `labels` and `annotations`, or another `name`.
*/}}
{{- define "dunlin.metadata" -}}
{{- $ := index . 0 -}}
{{- $hasMore := kindIs "map" (last .) -}}
{{- $more := ternary (last .) dict $hasMore -}}
{{- $words := ternary (initial .) . $hasMore | rest -}}
{{- $labels := dict
  "app.kubernetes.io/version" $.Chart.AppVersion
  "app.kubernetes.io/managed-by" $.Release.Service
  "helm.sh/chart" (printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_.") -}}
name: {{ $more.name | default (prepend $words (include "dunlin.name" $) | join "-") | quote }}
namespace: {{ include "dunlin.namespace" $ | quote }}
labels: {{- merge (include "dunlin.selector" . | fromYaml) $labels ($more.labels | default dict) ($.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge dict ($more.annotations | default dict) ($.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Domain of the pods of a StatefulSet: (list $ "node"). The dot at the end avoids the search domains. */}}
{{- define "dunlin.domain" -}}
{{- $ := index . 0 -}}
{{ include "dunlin.name" $ }}-{{ index . 1 }}.{{ include "dunlin.namespace" $ }}.svc.{{ $.Values.clusterDomain }}.
{{- end }}

{{/* Host name of a pod of a StatefulSet: (list $ "node" 0). */}}
{{- define "dunlin.host" -}}
{{ include "dunlin.name" (index . 0) }}-{{ index . 1 }}-{{ index . 2 }}.{{ include "dunlin.domain" . }}
{{- end }}

{{/* Address that accepts connections from other pods: (list $ 9601). */}}
{{- define "dunlin.listen" -}}
{{ (index . 0).Values.ipv6 | ternary "[::]" "0.0.0.0" }}:{{ index . 1 }}
{{- end }}

{{/* Name of the Secret with the tokens of the admin addresses. */}}
{{- define "dunlin.tokens" -}}
{{- (.Values.admin).existingSecret | default (printf "%s-tokens" (include "dunlin.name" .)) -}}
{{- end }}

{{- define "dunlin.serviceAccount" -}}
{{- $isOwn := eq (toString (.Values.serviceAccount).create) "false" -}}
{{- (.Values.serviceAccount).name | default (ternary "default" (include "dunlin.name" .) $isOwn) -}}
{{- end }}
