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
  # Nothing in this template depends on the number of nodes, on the version of the chart, or on chance:
  # each would restart all nodes.
  template:
    metadata:
      labels:
        {{- include "dunlin.selector" (list . "node") | nindent 8 }}
        {{- with $node.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # Mounted below. A pod keeps this file until it is replaced; from a ConfigMap, a pod of the
        # previous version could read settings that it does not know.
        dunlin/node.toml: {{ include "dunlin.node.config" . | quote }}
        {{- with $node.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "dunlin.pod" (list . "node") | nindent 6 }}
      # Handing over all shards, then writing the checkpoint.
      terminationGracePeriodSeconds: {{ include "dunlin.node.grace" . }}
      containers:
        - name: node
          {{- include "dunlin.container" . | nindent 10 }}
          args: [node, --config, /config/node.toml{{ if (.Values.mastodon).enabled }}, --mastodon{{ end }}]
          {{- with (.Values.mastodon).envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- include "dunlin.env" (list . "node") | nindent 12 }}
            - name: DUNLIN_ADMIN
              value: {{ include "dunlin.listen" (list . 9611) | quote }}
            - name: DUNLIN_QUIC
              value: {{ include "dunlin.listen" (list . 7601) | quote }}
            # A pod changes its address, but not its name.
            - name: DUNLIN_QUIC_ADVERTISE
              value: $(DUNLIN_NAME).{{ include "dunlin.domain" (list . "node") }}:7601
            - name: DUNLIN_JOIN
              value: {{ range $n := until (include "dunlin.node.founders" . | int) }}{{ if $n }},{{ end }}{{ include "dunlin.host" (list $ "node" $n) }}:7601{{ end }}
            - name: DUNLIN_BOOTSTRAP_EXPECT
              value: {{ include "dunlin.node.founders" . | quote }}
            # Kubernetes 1.35 and newer fill in this label. Without it, zones are ignored.
            - name: DUNLIN_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - name: DUNLIN_DRAIN_TIMEOUT_S
              value: {{ include "dunlin.node.drain" . | quote }}
            - { name: DUNLIN_CERTS, value: /certs }
            - { name: DUNLIN_DATA, value: /data }
            {{- with $node.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: quic, containerPort: 7601, protocol: UDP }
            - { name: admin, containerPort: 9611 }
          # Ready includes that all shards have their standbys and, after a start, are balanced.
          # Rolling updates and evictions wait for that.
          readinessProbe:
            httpGet: { path: "/readyz?protected", port: admin }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- with $node.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /config, readOnly: true }
            - { name: certificates, mountPath: /certs, readOnly: true }
            {{- include "dunlin.volumeMounts" (list . "node") | nindent 12 }}
      volumes:
        - name: config
          downwardAPI:
            items: [{ path: node.toml, fieldRef: { fieldPath: "metadata.annotations['dunlin/node.toml']" } }]
        - name: certificates
          secret:
            secretName: {{ include "dunlin.node.certificates" . }}
            defaultMode: 0440
            items:
              - { key: ca.crt, path: ca.crt }
              - { key: tls.crt, path: tls.crt }
              - { key: tls.key, path: tls.key }
        {{- include "dunlin.volumes" (list . "node") | nindent 8 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $node.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ $node.persistence.size }} } }
