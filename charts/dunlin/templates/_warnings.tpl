{{/* The secrets that each rendering makes again, as a JSON list. */}}
{{- define "dunlin.generated" -}}
{{- $generated := list }}
{{- if not .Values.gateway.existingSecret }}
{{- range .Values.apps }}
{{- if not .secret }}{{ $generated = append $generated (printf "the secret of the app %s (apps[].secret)" .id) }}{{ end }}
{{- end }}
{{- end }}
{{- if not (.Values.admin).existingSecret }}{{ $generated = append $generated "the tokens (admin.existingSecret)" }}{{ end }}
{{- if and .Values.nats.enabled (not .Values.nats.existingSecret) }}{{ $generated = append $generated "the passwords of NATS (nats.existingSecret)" }}{{ end }}
{{- if include "dunlin.node.generatesCertificates" . }}{{ $generated = append $generated "the certificates of the nodes (node.certificates.source)" }}{{ end }}
{{- toJson $generated }}
{{- end }}

{{- define "dunlin.scalingWarning" -}}
{{- $isByConnections := ne (.Values.gateway.autoscaling.connections | default "none") "none" }}
{{- if and .Values.gateway.autoscaling.enabled (not $isByConnections) -}}
Gateways are scaled by CPU only, which idle connections do not use: set gateway.autoscaling.connections.
{{- else if and $isByConnections (not .Values.gateway.autoscaling.enabled) -}}
gateway.autoscaling.connections has no effect without gateway.autoscaling.enabled=true.
{{- end }}
{{- end }}

{{/* Annotations with the warnings that users of Argo CD and `helm template` need, because they see no notes. */}}
{{- define "dunlin.warningAnnotations" -}}
{{- with include "dunlin.generated" . | fromJsonArray }}
dunlin/warning-secrets: {{ printf "Argo CD and helm template replace these at each rendering, unless you give your own: %s." (join ", " .) | quote }}
{{- end }}
{{- with include "dunlin.scalingWarning" . }}
dunlin/warning-autoscaling: {{ quote . }}
{{- end }}
{{- end }}
