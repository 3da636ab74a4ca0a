{{/* Nodes that the cluster has now; 0 if it does not exist, or if the cluster cannot be asked (helm template). */}}
{{- define "dunlin.nodes.live" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-node" (include "dunlin.name" .)) -}}
{{- if $set }}{{ $set.spec.replicas }}{{ else }}0{{ end }}
{{- end }}

{{/* Fails with everything that is wrong about the values and that the schema cannot see. */}}
{{- define "dunlin.validate" -}}
{{- $errors := list -}}
{{- $live := include "dunlin.nodes.live" . | int -}}
{{- $new := int .Values.node.replicas -}}
{{- if eq $new 2 }}
{{- $errors = append $errors "node.replicas: with two nodes, the loss of either stops the cluster. Use 1, or 3 and more." }}
{{- else if and (lt $new $live) (lt $new 3) }}
{{- $errors = append $errors (printf "node.replicas: the cluster has %d nodes and needs at least 3 of them to go on." $live) }}
{{- else if gt (sub $live $new) 2 }}
{{- $errors = append $errors (printf "node.replicas: at most two nodes can leave at once. The cluster has %d: set %d first." $live (sub $live 2)) }}
{{- end }}
{{- if and .Release.IsInstall (gt (int .Values.node.bootstrapExpect) $new) }}
{{- $errors = append $errors "node.bootstrapExpect: the cluster would wait for more nodes than node.replicas." }}
{{- end }}
{{- if ge (include "dunlin.node.drain" . | int) (include "dunlin.node.grace" . | int) }}
{{- $errors = append $errors "node.drainTimeoutSeconds: a node would be killed before it writes its checkpoint. Raise node.terminationGracePeriodSeconds." }}
{{- end }}
{{- if not (or .Values.apps .Values.gateway.existingSecret) }}
{{- $errors = append $errors "apps: gateways need at least one app." }}
{{- end }}
{{- if and .Values.nats.enabled .Values.nats.urls }}
{{- $errors = append $errors "nats.urls: set nats.enabled=false to use your own NATS." }}
{{- else if not (or .Values.nats.enabled .Values.nats.urls) }}
{{- $errors = append $errors "nats: set nats.urls, or nats.enabled=true." }}
{{- end }}
{{- if and .Values.nats.credentialsFiles (or .Values.nats.enabled (not .Values.nats.existingSecret)) }}
{{- $errors = append $errors "nats.credentialsFiles: needs nats.existingSecret, and your own NATS." }}
{{- end }}
{{- with .Values.gateway.autoscaling }}
{{- if and .enabled (eq .connections "keda") (not .prometheus) }}
{{- $errors = append $errors "gateway.autoscaling.prometheus: KEDA needs the URL of Prometheus." }}
{{- end }}
{{- if gt (int .minReplicas) (int .maxReplicas) }}
{{- $errors = append $errors "gateway.autoscaling: minReplicas is larger than maxReplicas." }}
{{- end }}
{{- end }}
{{- if and .Values.gateway.httpRoute.enabled (not .Values.gateway.httpRoute.parentRefs) }}
{{- $errors = append $errors "gateway.httpRoute.parentRefs: name the Gateway." }}
{{- end }}
{{- if and (eq .Values.node.certificates.source "existingSecret") (not .Values.node.certificates.existingSecret) }}
{{- $errors = append $errors "node.certificates.existingSecret: name the Secret." }}
{{- end }}
{{- with $errors }}
{{- fail (printf "\n  %s" (join "\n  " .)) }}
{{- end }}
{{- end }}
