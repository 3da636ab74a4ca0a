{{- define "dunlin.node.config" -}}
{{- $sums := ternary (dict "metrics_sum_shards" true) dict (eq (toString .Values.metrics.sumShards) "true") -}}
{{- /* A change of `client_history` restarts no node, if the gateways get it from the chart. */ -}}
{{- $namespaces := deepCopy (dict "namespaces" .Values.namespaces) -}}
{{- if not .Values.gateway.existingSecret }}{{ range $namespaces.namespaces }}{{ $_ := unset . "client_history" }}{{ end }}{{ end -}}
{{- mergeOverwrite (deepCopy .Values.node.config) $namespaces $sums | include "dunlin.toml" | trim -}}
{{- end }}

{{/* How many nodes found the cluster. Independent of the number of nodes, so that scaling restarts none. */}}
{{- define "dunlin.node.founders" -}}
{{- .Values.node.bootstrapExpect | default (eq (int .Values.node.replicas) 1 | ternary 1 3) -}}
{{- end }}

{{/* Seconds until a stopping node is killed. */}}
{{- define "dunlin.node.grace" -}}
{{- $drain := .Values.node.drainTimeoutSeconds -}}
{{- if .Values.node.terminationGracePeriodSeconds }}{{ int .Values.node.terminationGracePeriodSeconds }}
{{- else if kindIs "invalid" $drain }}90
{{- else }}{{ add $drain 70 }}
{{- end }}
{{- end }}

{{/* Seconds for handing over shards. The rest of the grace period is for the checkpoint. */}}
{{- define "dunlin.node.drain" -}}
{{- $drain := .Values.node.drainTimeoutSeconds -}}
{{- if kindIs "invalid" $drain }}{{ div (mul (include "dunlin.node.grace" .) 2) 3 }}{{ else }}{{ int $drain }}{{ end }}
{{- end }}

{{- define "dunlin.node.certificates" -}}
{{- .Values.node.certificates.existingSecret | default (printf "%s-node-certificates" (include "dunlin.name" .)) -}}
{{- end }}

{{- define "dunlin.node.env" -}}
{{- $node := .Values.node -}}
{{ include "dunlin.env" (list . "node") }}
- name: DUNLIN_ADMIN
  value: {{ include "dunlin.listen" (list . 9611) | quote }}
- name: DUNLIN_QUIC
  value: {{ include "dunlin.listen" (list . 7601) | quote }}
# A pod changes its address, but not its name.
- name: DUNLIN_QUIC_ADVERTISE
  value: $(DUNLIN_NAME).{{ include "dunlin.domain" (list . "node") }}:7601
- name: DUNLIN_JOIN
  value: {{ range $n := until (include "dunlin.node.founders" . | int) }}{{ if $n }},{{ end }}{{ include "dunlin.host" (list $ "node" $n) }}:7601{{ end }}
- name: DUNLIN_BOOTSTRAP_EXPECT
  value: {{ include "dunlin.node.founders" . | quote }}
# Kubernetes 1.35 and newer fill in this label. Without it, only machines count.
- name: DUNLIN_ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
- name: DUNLIN_MACHINE
  valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
# Replaced in statefulset.yaml.
- { name: DUNLIN_REVISION, value: HASH_OF_THIS_TEMPLATE }
- name: DUNLIN_DRAIN_TIMEOUT_S
  value: {{ include "dunlin.node.drain" . | quote }}
- { name: DUNLIN_CERTS, value: /certs }
- { name: DUNLIN_DATA, value: /data }
{{- end }}

{{/* URL of the admin address of any ready node. */}}
{{- define "dunlin.node.admin" -}}
http://{{ include "dunlin.domain" (list . "admin") | trimSuffix "." }}:9611
{{- end }}

{{/* `generate` is the default source, so a named Secret has priority, unless it is the one that the chart makes. */}}
{{- define "dunlin.node.generatesCertificates" -}}
{{- $isOwn := eq (include "dunlin.node.certificates" .) (printf "%s-node-certificates" (include "dunlin.name" .)) }}
{{- if and (eq .Values.node.certificates.source "generate") $isOwn }}true{{ end }}
{{- end }}
