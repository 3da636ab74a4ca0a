{{- if .Values.networkPolicy.enabled }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "dunlin.release" . | fromYaml)) }}
{{- /* An empty list means: from everywhere. */}}
{{- $clients := empty .Values.networkPolicy.clientsFrom | ternary list (append .Values.networkPolicy.clientsFrom $release) }}
{{- $monitoring := empty .Values.networkPolicy.monitoringFrom | ternary list (append .Values.networkPolicy.monitoringFrom $release) }}
{{- $egress := list }}
{{- if .Values.networkPolicy.egress }}
{{- $egress = .Values.networkPolicy.gatewayEgress | default list }}
{{- with include "dunlin.gateway.outgoingPorts" . | fromJsonArray }}{{ $egress = append $egress (dict "ports" .) }}{{ end }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "dunlin.metadata" (list . "gateway") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "dunlin.selector" (list . "gateway") | nindent 6 }}
  policyTypes: [Ingress{{ if $egress }}, Egress{{ end }}]
  {{- with $egress }}
  egress: {{- toYaml . | nindent 4 }}
  {{- end }}
  ingress:
    - ports: [{ port: client }]
      from: {{- toYaml $clients | nindent 8 }}
    - ports: [{ port: admin }]
      from: {{- toYaml $monitoring | nindent 8 }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "dunlin.metadata" (list . "node") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "dunlin.selector" (list . "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: quic, protocol: UDP }]
      from:
        - podSelector:
            matchLabels: {{- include "dunlin.selector" (list . "node") | nindent 14 }}
    - ports: [{ port: admin }]
      from: {{- toYaml $monitoring | nindent 8 }}
{{- if include "dunlin.dashboard.replicas" . | int }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "dunlin.metadata" (list . "dashboard") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "dunlin.selector" (list . "dashboard") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: admin }]
      from: {{- toYaml $monitoring | nindent 8 }}
{{- end }}
{{- if .Values.nats.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "dunlin.metadata" (list . "nats") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "dunlin.selector" (list . "nats") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: client }]
      from:
        {{- range tuple "gateway" "node" }}
        - podSelector:
            matchLabels: {{- include "dunlin.selector" (list $ .) | nindent 14 }}
        {{- end }}
    - ports: [{ port: cluster }]
      from:
        - podSelector:
            matchLabels: {{- include "dunlin.selector" (list . "nats") | nindent 14 }}
{{- end }}
{{- if .Values.networkPolicy.egress }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "dunlin.metadata" (list . "egress") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "dunlin.release" . | nindent 6 }}
  policyTypes: [Egress]
  egress:
    - to: {{- toYaml (list $release) | nindent 8 }}
    # DNS
    - ports: [{ port: 53, protocol: UDP }, { port: 53 }]
    {{- range .Values.nats.urls }}
    - ports: [{ port: {{ regexFind ":[0-9]+$" . | trimPrefix ":" | default "4222" }} }]
    {{- end }}
{{- end }}
{{- end }}
