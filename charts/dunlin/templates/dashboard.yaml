{{- $dashboard := .Values.dashboard | default dict }}
{{- $proxies := include "dunlin.dashboard.replicas" . | int }}
{{- if $proxies }}
{{- $labels := dict "matchLabels" (include "dunlin.selector" (list . "dashboard") | fromYaml) }}
# After a failure no node may be ready, and that is when the dashboard is needed. These proxies lead to a node that answers.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dunlin.metadata" (list . "dashboard") | nindent 2 }}
spec:
  replicas: {{ $proxies }}
  selector: {{- toYaml $labels | nindent 4 }}
  template:
    metadata: {{- include "dunlin.pod.metadata" (list . "dashboard" dict) | nindent 6 }}
    spec:
      serviceAccountName: {{ include "dunlin.serviceAccount" . | quote }}
      automountServiceAccountToken: false
      {{- include "dunlin.pod.basics" (list . "gateway") | nindent 6 }}
      affinity: {{- set (pick (.Values.gateway.affinity | default dict) "nodeAffinity") "podAntiAffinity" (include "dunlin.pod.apart" $labels | fromYaml) | toYaml | nindent 8 }}
      containers:
        - name: proxy
          {{- include "dunlin.container" (list . .Values.image) | nindent 10 }}
          args: [admin-proxy, "--listen={{ include "dunlin.listen" (list . 9611) }}", "{{ include "dunlin.domain" (list . "node") }}:9611"]
          ports:
            - { name: admin, containerPort: 9611 }
          readinessProbe: { tcpSocket: { port: admin }, periodSeconds: 2 }
          {{- with $dashboard.resources | default (dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" "128Mi")) }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata: {{- include "dunlin.metadata" (list . "dashboard" (dict "annotations" ($dashboard.service).annotations)) | nindent 2 }}
spec:
  publishNotReadyAddresses: {{ not $proxies }}
  selector: {{- include "dunlin.selector" (list . (empty $proxies | ternary "node" "dashboard")) | nindent 4 }}
  ports:
    - { name: admin, port: 9611, targetPort: admin, appProtocol: http }
{{- if ($dashboard.ingress).enabled }}
---
{{- include "dunlin.ingress" (dict "root" . "name" "dashboard" "port" "admin" "path" "/" "values" $dashboard.ingress "preset" dict) }}
{{- end }}
{{- if ($dashboard.httpRoute).enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{- include "dunlin.metadata" (list . "dashboard" (dict "annotations" $dashboard.httpRoute.annotations)) | nindent 2 }}
spec:
  parentRefs: {{- toYaml $dashboard.httpRoute.parentRefs | nindent 4 }}
  hostnames: {{- toYaml $dashboard.httpRoute.hostnames | nindent 4 }}
  rules:
    # The figures arrive in an event stream, which never ends by itself.
    - timeouts: { request: 0s }
      backendRefs: [{ name: {{ include "dunlin.name" . }}-dashboard, port: 9611 }]
{{- end }}
