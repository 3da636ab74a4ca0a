{{- $dashboard := .Values.dashboard | default dict }}
apiVersion: v1
kind: Service
metadata: {{- include "dunlin.metadata" (list . "dashboard" (dict "annotations" ($dashboard.service).annotations)) | nindent 2 }}
spec:
  # After a failure no node is ready for a while, and that is when the dashboard is needed.
  publishNotReadyAddresses: true
  selector: {{- include "dunlin.selector" (list . "node") | nindent 4 }}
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
