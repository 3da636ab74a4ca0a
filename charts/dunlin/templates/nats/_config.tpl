{{/* Configuration of the embedded NATS. It has no passwords: nats-server reads them from its environment. */}}
{{- define "dunlin.nats.config" -}}
{{- $subjects := printf "dunlin.%s" (include "dunlin.cluster" .) -}}
listen: {{ include "dunlin.listen" (list . 4222) | quote }}
max_payload: 1MB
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
{{- if gt (int .Values.nats.replicas) 1 }}

cluster {
  name: {{ include "dunlin.name" . | quote }}
  listen: {{ include "dunlin.listen" (list . 6222) | quote }}
  authorization { user: "route", password: $ROUTE_PASSWORD }
}
{{- end }}
{{- end }}
