{{/* Configuration file of gateways without the apps, which may change while gateways run. */}}
{{- define "dunlin.gateway.config" -}}
{{- $limits := dict "limits" (dict "connections_max" .Values.gateway.connectionsMax) -}}
{{- $config := deepCopy (.Values.gateway.config | default dict) -}}
{{- include "dunlin.references" (list $config dict) -}}
{{- mergeOverwrite $config $limits (dict "namespaces" .Values.namespaces) | include "dunlin.toml" | trim -}}
{{- end }}

{{/* The whole configuration file of gateways: (list $ APPS). */}}
{{- define "dunlin.gateway.file" -}}
{{- include "dunlin.gateway.config" (first .) }}
{{ with last . }}{{ include "dunlin.toml" (dict "apps" .) }}{{ end }}
{{ end }}

{{/*
Replaces each `secretKeyRef` in a value by the file at which it is mounted, and adds it to a map by its
path: (list VALUE FOUND). Prints nothing.
*/}}
{{- define "dunlin.references" -}}
{{- $value := first . -}}
{{- $found := last . -}}
{{- if and (kindIs "map" $value) (hasKey $value "secretKeyRef") }}
{{- $reference := $value.secretKeyRef }}
{{- if not (and (kindIs "map" $reference) $reference.name $reference.key) }}{{ fail "apps and gateway.config: a secretKeyRef needs a name and a key." }}{{ end }}
{{- $path := printf "%v/%v" $reference.name $reference.key }}
{{- $_ := set $found $path $reference }}
{{- $_ := set (unset $value "secretKeyRef") "file" (printf "/secrets/%s" $path) }}
{{- else if or (kindIs "map" $value) (kindIs "slice" $value) }}
{{- range $value }}{{ include "dunlin.references" (list . $found) }}{{ end }}
{{- end }}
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

{{/* Seconds from the signal until a gateway has ended: accepting for a while, disconnecting all clients, and a reserve. */}}
{{- define "dunlin.gateway.stop" -}}
{{- add .Values.gateway.drain.delaySeconds (include "dunlin.gateway.drain" .) 15 -}}
{{- end }}

{{/* Seconds for which a load balancer keeps the connections of a stopping gateway. Those of AWS and Google allow an hour. */}}
{{- define "dunlin.gateway.deregistration" -}}
{{- include "dunlin.gateway.stop" . | min 3600 -}}
{{- end }}

{{/* Clients per gateway at which the autoscaler adds more gateways. */}}
{{- define "dunlin.gateway.target" -}}
{{- mulf .Values.gateway.connectionsMax .Values.gateway.autoscaling.fill | int | max 1 -}}
{{- end }}

{{/* Path for the health checks of load balancers. */}}
{{- define "dunlin.gateway.health" -}}
{{ if (.Values.mastodon).enabled }}/api/v1/streaming/health{{ else }}/ready{{ end }}
{{- end }}

{{- define "dunlin.gateway.env" -}}
{{- $gateway := .Values.gateway -}}
{{ include "dunlin.env" (list . "gateway") }}
- name: DUNLIN_LISTEN
  value: {{ include "dunlin.listen" (list . 6001) | quote }}
- name: DUNLIN_ADMIN
  value: {{ include "dunlin.listen" (list . 9601) | quote }}
- name: DUNLIN_DRAIN_DELAY_S
  value: {{ $gateway.drain.delaySeconds | quote }}
- name: DUNLIN_DRAIN_WINDOW_S
  value: {{ $gateway.drain.windowSeconds | quote }}
- name: DUNLIN_DRAIN_PER_S
  value: {{ $gateway.drain.perSecond | int64 | quote }}
{{- with $gateway.rebalance }}
- { name: DUNLIN_REBALANCE, value: {{ quote . }} }
{{- end }}
{{- with $gateway.rebalancePerSecond }}
- { name: DUNLIN_REBALANCE_PER_S, value: {{ int64 . | quote }} }
{{- end }}
{{- with $gateway.trustedProxies }}
- name: DUNLIN_TRUSTED_PROXIES
  value: {{ . | quote }}
{{- end }}
{{- if $gateway.tls.existingSecret }}
- { name: DUNLIN_TLS_CERT, value: /tls/tls.crt }
- { name: DUNLIN_TLS_KEY, value: /tls/tls.key }
{{- end }}
{{- /* Variables, because an older image refuses unknown keys and flags. YAML reads `off` as false. */}}
{{- with kindIs "bool" $gateway.http2 | ternary "off" $gateway.http2 }}
- { name: DUNLIN_HTTP2, value: {{ quote . }} }
{{- end }}
{{- if $gateway.compression }}
- { name: DUNLIN_COMPRESSION, value: "true" }
{{- end }}
{{- end }}

{{/* The paths of the Centrifuge protocol that lead to the gateways, as a list in JSON. */}}
{{- define "dunlin.gateway.centrifugePaths" -}}
{{- $paths := list }}
{{- range .Values.apps }}
{{- if or (kindIs "map" .centrifuge) .bare_paths }}{{ $paths = list "/connection" "/emulation" }}{{ end }}
{{- end }}
{{- kindIs "slice" .Values.gateway.centrifugePaths | ternary .Values.gateway.centrifugePaths $paths | toJson }}
{{- end }}

{{/* The ports in the URLs of the apps' key sets and proxies, as in a NetworkPolicy, in JSON. */}}
{{- define "dunlin.gateway.outgoingPorts" -}}
{{- $urls := list }}
{{- range .Values.apps }}
{{- range .issuers }}{{ $urls = append $urls .jwks_url }}{{ end }}
{{- with kindIs "map" .centrifuge | ternary .centrifuge dict }}
{{- $urls = concat $urls (list (.tokens).jwks_url (.subscription_tokens).jwks_url) }}
{{- range .proxies }}{{ $urls = append $urls .url }}{{ end }}
{{- end }}
{{- end }}
{{- $ports := list }}
{{- range compact $urls }}
{{- if kindIs "string" . }}
{{- $origin := trim . | lower | regexFind "^[a-z]+://[^/?#]+" }}
{{- $port := regexFind ":[0-9]+$" $origin | trimPrefix ":" | default (hasPrefix "https" $origin | ternary "443" "80") }}
{{- $ports = append $ports (dict "port" (atoi $port)) }}
{{- end }}
{{- end }}
{{- uniq $ports | toJson }}
{{- end }}
