{{- with .Values.gateway.autoscaling }}
{{- if and .enabled (ne .connections "keda") }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "dunlin.metadata" (list $ "gateway") | nindent 2 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ include "dunlin.name" $ }}-gateway }
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    {{- if eq .connections "adapter" }}
    - type: Pods
      pods:
        metric: { name: dunlin_connected_clients }
        target: { type: AverageValue, averageValue: {{ include "dunlin.gateway.target" $ | quote }} }
    {{- end }}
    {{- with .cpu }}
    - type: Resource
      resource: { name: cpu, target: { type: Utilization, averageUtilization: {{ . }} } }
    {{- end }}
  behavior: {{- toYaml .behavior | nindent 4 }}
{{- else if .enabled }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {{- include "dunlin.metadata" (list $ "gateway") | nindent 2 }}
spec:
  scaleTargetRef: { name: {{ include "dunlin.name" $ }}-gateway }
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas }}
  triggers:
    {{- if .prometheus }}
    - type: prometheus
      metadata:
        serverAddress: {{ quote .prometheus }}
        query: sum(dunlin_connected_clients{namespace="{{ include "dunlin.namespace" $ }}", pod=~"{{ include "dunlin.name" $ }}-gateway-.*"})
        threshold: {{ include "dunlin.gateway.target" $ | quote }}
        # By default KEDA takes missing metrics for 0, and would remove gateways when Prometheus fails.
        ignoreNullValues: "false"
    {{- else }}
    # While a figure is missing, the node answers with an error, and no gateway is removed.
    - type: metrics-api
      metricType: AverageValue
      metadata:
        url: {{ include "dunlin.node.admin" $ }}/admin/connections
        format: json
        valueLocation: connections
        targetValue: {{ include "dunlin.gateway.target" $ | quote }}
        authMode: bearer
      authenticationRef: { name: {{ include "dunlin.name" $ }}-gateway }
    {{- end }}
    {{- with .cpu }}
    - type: cpu
      metricType: Utilization
      metadata: { value: {{ quote . }} }
    {{- end }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior: {{- toYaml .behavior | nindent 8 }}
{{- if not .prometheus }}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata: {{- include "dunlin.metadata" (list $ "gateway") | nindent 2 }}
spec:
  secretTargetRef: [{ parameter: token, name: {{ include "dunlin.tokens" $ | quote }}, key: metrics-token }]
{{- end }}
{{- end }}
{{- end }}
