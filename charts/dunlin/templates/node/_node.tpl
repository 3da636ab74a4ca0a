{{- define "dunlin.node.config" -}}
{{- $sums := ternary (dict "metrics_sum_shards" true) dict (eq (toString .Values.metrics.sumShards) "true") -}}
{{- mergeOverwrite (deepCopy .Values.node.config) (dict "namespaces" .Values.namespaces) $sums | include "dunlin.toml" | trim -}}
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
