{{- $node := .Values.node }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "dunlin.metadata" (list . "node") | nindent 2 }}
spec:
  replicas: {{ $node.replicas }}
  serviceName: {{ include "dunlin.name" . }}-node
  # A node is ready when the founders have met, so they must start together.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $node.minReadySeconds }}
  # A node that returns keeps its vote.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels: {{- include "dunlin.selector" (list . "node") | nindent 6 }}
  updateStrategy:
    {{- if eq (toString $node.updateStrategy) "OnDelete" }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    # The default. If it were left out, it would stay with OnDelete, which forbids it.
    rollingUpdate: { partition: 0 }
    {{- end }}
  template: {{- include "dunlin.node.pod" . | replace "HASH_OF_THIS_TEMPLATE" (include "dunlin.node.revision" . | quote) | trim | nindent 4 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $node.persistence.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources: { requests: { storage: {{ quote $node.persistence.size }} } }
