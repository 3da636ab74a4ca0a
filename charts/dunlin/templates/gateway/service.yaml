{{- $service := .Values.gateway.service }}
{{- $gce := and .Values.gateway.ingress.enabled (eq .Values.gateway.ingress.preset "gce") }}
{{- $annotations := deepCopy ($service.annotations | default dict) }}
{{- if $gce }}
{{- $_ := set $annotations "cloud.google.com/neg" `{"ingress": true}` }}
{{- $_ := set $annotations "cloud.google.com/backend-config" (printf `{"default": "%s-gateway"}` (include "dunlin.name" .)) }}
{{- end }}
apiVersion: v1
kind: Service
metadata: {{- include "dunlin.metadata" (list . "gateway" (dict "annotations" $annotations "labels" $service.labels)) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- with $service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{- include "dunlin.selector" (list . "gateway") | nindent 4 }}
  ports:
    - name: client
      port: {{ $service.port }}
      targetPort: client
      appProtocol: {{ empty .Values.gateway.tls.existingSecret | ternary "http" "https" }}
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- if $gce }}
---
apiVersion: cloud.google.com/v1
kind: BackendConfig
metadata: {{- include "dunlin.metadata" (list . "gateway") | nindent 2 }}
spec:
  # Google ends even busy WebSockets after this time.
  timeoutSec: 86400
  connectionDraining: { drainingTimeoutSec: {{ include "dunlin.gateway.deregistration" . }} }
  healthCheck: { type: HTTP, port: 6001, requestPath: {{ include "dunlin.gateway.health" $ }} }
{{- end }}
