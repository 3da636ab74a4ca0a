{{/* Configuration file of gateways without the apps, which may change while gateways run. */}}
{{- define "dunlin.gateway.config" -}}
{{- $limits := dict "limits" (dict "connections_max" .Values.gateway.connectionsMax) -}}
{{- mergeOverwrite (deepCopy .Values.gateway.config) $limits (dict "namespaces" .Values.namespaces) | include "dunlin.toml" | trim -}}
{{- end }}

{{- define "dunlin.gateway.secret" -}}
{{- .Values.gateway.existingSecret | default (printf "%s-gateway" (include "dunlin.name" .)) -}}
{{- end }}

{{/* Seconds that a gateway needs to disconnect all its clients. */}}
{{- define "dunlin.gateway.drain" -}}
{{- with .Values.gateway -}}
{{- max .drain.windowSeconds (divf .connectionsMax .drain.perSecond | ceil) -}}
{{- end }}
{{- end }}

{{/* Clients per gateway at which the autoscaler adds more gateways. */}}
{{- define "dunlin.gateway.target" -}}
{{- mulf .Values.gateway.connectionsMax .Values.gateway.autoscaling.fill | int -}}
{{- end }}

{{/* Path for the health checks of load balancers. */}}
{{- define "dunlin.gateway.health" -}}
{{ if (.Values.mastodon).enabled }}/api/v1/streaming/health{{ else }}/ready{{ end }}
{{- end }}
