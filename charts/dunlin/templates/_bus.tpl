{{/* How gateways and nodes reach NATS: (list $ "gateway"). */}}
{{- define "dunlin.bus.env" -}}
{{- $ := index . 0 -}}
{{- $component := index . 1 -}}
{{- $nats := $.Values.nats -}}
{{- $urls := $nats.urls -}}
{{- $secret := $nats.existingSecret -}}
{{- if $nats.enabled }}
{{- $secret = $secret | default (printf "%s-nats" (include "dunlin.name" $)) }}
{{- range until (include "dunlin.nats.replicas" $ | int) }}
{{- $urls = append $urls (printf "nats://%s:4222" (include "dunlin.host" (list $ "nats" .))) }}
{{- end }}
{{- end }}
{{- if $nats.credentialsFiles }}
- name: DUNLIN_BUS_CREDS
  value: /bus/{{ $component }}.creds
{{- else if $secret }}
- name: DUNLIN_BUS_USER
  value: {{ index $nats.users $component | quote }}
- name: DUNLIN_BUS_PASSWORD
  valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: {{ $component }}-password } }
{{- if and (not $nats.enabled) (ne (toString $nats.passwordsEncoded) "false") }}
- name: DUNLIN_BUS_PASSWORD_ENCODED
  value: "true"
{{- end }}
{{- end }}
- name: DUNLIN_BUS
  value: {{ $urls | join "," | quote }}
{{- if $nats.ca }}
- name: DUNLIN_BUS_CA
  value: /bus-ca/ca.crt
{{- end }}
{{- end }}

{{- define "dunlin.bus.volumes" -}}
{{- if .Values.nats.credentialsFiles }}
- name: bus
  secret: { secretName: {{ quote .Values.nats.existingSecret }}, defaultMode: 0440 }
{{- end }}
{{- with .Values.nats.ca }}
- name: bus-ca
  secret: { secretName: {{ quote . }}, defaultMode: 0440 }
{{- end }}
{{- end }}

{{- define "dunlin.bus.volumeMounts" -}}
{{- if .Values.nats.credentialsFiles }}
- { name: bus, mountPath: /bus, readOnly: true }
{{- end }}
{{- if .Values.nats.ca }}
- { name: bus-ca, mountPath: /bus-ca, readOnly: true }
{{- end }}
{{- end }}
