{{/*
The number of NATS servers. By default an installed release keeps its number. Three servers need
`route-password`, which an own Secret may lack.
*/}}
{{- define "dunlin.nats.replicas" -}}
{{- if .Values.nats.replicas }}{{ int .Values.nats.replicas }}
{{- else }}
{{- $live := lookup "apps/v1" "StatefulSet" (include "dunlin.namespace" .) (printf "%s-nats" (include "dunlin.name" .)) }}
{{- ($live.spec).replicas | default (empty .Values.nats.existingSecret | ternary 3 1) | int }}
{{- end }}
{{- end }}

{{/* Configuration of the embedded NATS. It has no passwords: nats-server reads them from its environment. */}}
{{- define "dunlin.nats.config" -}}
{{- $subjects := printf "dunlin.%s" (include "dunlin.cluster" .) -}}
listen: {{ include "dunlin.listen" (list . 4222) | quote }}
max_payload: 1MB
max_pending: {{ include "dunlin.nats.pending" . }}
# A slow gateway must not delay the others. Dunlin repairs what it loses.
no_fast_producer_stall: true

authorization {
  users: [
    {
      user: {{ .Values.nats.users.gateway | quote }}
      password: $GATEWAY_PASSWORD
      permissions {
        publish:   { allow: ["{{ $subjects }}.admin.watch", "{{ $subjects }}.admin.vitals", "{{ $subjects }}.node.*", "{{ $subjects }}.beat.gw"] }
        subscribe: { allow: ["{{ $subjects }}.admin.*", "{{ $subjects }}.gw.*", "{{ $subjects }}.inbox.*", "{{ $subjects }}.beat.node", "{{ $subjects }}.map", "{{ $subjects }}.shared"] }
      }
    }
    {
      user: {{ .Values.nats.users.node | quote }}
      password: $NODE_PASSWORD
      permissions {
        publish:   { allow: ["{{ $subjects }}.admin.*", "{{ $subjects }}.gw.*", "{{ $subjects }}.inbox.*", "{{ $subjects }}.beat.node", "{{ $subjects }}.map", "{{ $subjects }}.shared"] }
        subscribe: { allow: ["{{ $subjects }}.admin.*", "{{ $subjects }}.node.*", "{{ $subjects }}.beat.node", "{{ $subjects }}.beat.gw"] }
      }
    }
  ]
}
{{- if gt (include "dunlin.nats.replicas" . | int) 1 }}

cluster {
  name: {{ include "dunlin.name" . | quote }}
  listen: {{ include "dunlin.listen" (list . 6222) | quote }}
  authorization { user: "route", password: $ROUTE_PASSWORD }
}
{{- end }}
{{- end }}

{{- define "dunlin.nats.env" -}}
{{- $nats := .Values.nats }}
{{- range gt (include "dunlin.nats.replicas" . | int) 1 | ternary (list "gateway" "node" "route") (list "gateway" "node") }}
- name: {{ upper . }}_SECRET
  valueFrom: { secretKeyRef: { name: {{ $nats.existingSecret | default (printf "%s-nats" (include "dunlin.name" $)) | quote }}, key: {{ . }}-password } }
# nats-server parses a variable as configuration, so 1e9 would be a number without the quotes.
- { name: {{ upper . }}_PASSWORD, value: "'$({{ upper . }}_SECRET)'" }
{{- end }}
# Otherwise nats-server starts a thread for every core of the machine.
- name: GOMAXPROCS
  valueFrom: { resourceFieldRef: { resource: requests.cpu } }
{{- with include "dunlin.nats.memory" . }}
# Otherwise Go lets its heap grow to twice the memory in use, whatever the limit is.
- { name: GOMEMLIMIT, value: {{ div (mul . 4) 5 | quote }} }
{{- end }}
{{- end }}

{{/* The memory limit of a NATS server in bytes; empty without one. */}}
{{- define "dunlin.nats.memory" -}}
{{- with ((.Values.nats.resources).limits).memory }}
{{- $text := toString . }}
{{- $unit := regexFind "[a-zA-Z]*$" $text }}
{{- $factors := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $bytes := mulf (trimSuffix $unit $text) (get $factors $unit) | int64 }}
{{- if le $bytes 0 }}{{ fail (printf "nats.resources.limits.memory: %q is not a quantity such as 1Gi." $text) }}{{ end }}
{{- $bytes }}
{{- end }}
{{- end }}

{{/*
Bytes that may wait for one slow gateway or node: a 32nd of the memory, and at most the default of nats-server.
It does not depend on their number, because scaling must not restart NATS.
*/}}
{{- define "dunlin.nats.pending" -}}
{{- div (include "dunlin.nats.memory" . | default 2147483648) 32 | min 67108864 | max 2097152 -}}
{{- end }}
