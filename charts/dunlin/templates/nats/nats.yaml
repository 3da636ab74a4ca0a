{{- if .Values.nats.enabled }}
{{- $nats := .Values.nats }}
{{- $name := printf "%s-nats" (include "dunlin.name" .) }}
{{- $replicas := include "dunlin.nats.replicas" . | int }}
{{- /* NATS speaks first. Unless a port is declared, the sidecar of a service mesh waits for the client instead. */}}
{{- $opaque := dict "config.linkerd.io/opaque-ports" "4222,6222" }}
{{- if not $nats.existingSecret }}
{{- $old := (lookup "v1" "Secret" (include "dunlin.namespace" .) $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata: {{- include "dunlin.metadata" (list . "nats") | nindent 2 }}
data:
  {{- range tuple "gateway-password" "node-password" "route-password" }}
  {{- /* It begins with a letter, which earlier revisions need after a rollback. */}}
  {{ . }}: {{ get $old . | default (printf "p%s" (randAlphaNum 31) | b64enc) }}
  {{- end }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dunlin.metadata" (list . "nats") | nindent 2 }}
data:
  nats.conf: | {{- include "dunlin.nats.config" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "dunlin.metadata" (list . "nats" (dict "annotations" $opaque)) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "dunlin.selector" (list . "nats") | nindent 4 }}
  ports:
    - { name: client, port: 4222, targetPort: client, appProtocol: tcp }
    - { name: cluster, port: 6222, targetPort: cluster, appProtocol: tcp }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "dunlin.metadata" (list . "nats") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "dunlin.selector" (list . "nats") | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "dunlin.metadata" (list . "nats") | nindent 2 }}
spec:
  replicas: {{ $replicas }}
  # A server is ready before it has routes to the others.
  minReadySeconds: 5
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "dunlin.selector" (list . "nats") | nindent 6 }}
  template:
    metadata:
      {{- include "dunlin.pod.metadata" (list . "nats" (merge (dict "checksum/config" (include "dunlin.nats.config" . | sha256sum)) ($nats.podAnnotations | default dict) $opaque)) | nindent 6 }}
    spec:
      {{- include "dunlin.pod" (list . "nats") | nindent 6 }}
      terminationGracePeriodSeconds: 10
      containers:
        - name: nats
          {{- include "dunlin.container" (list . $nats.image) | nindent 10 }}
          args:
            - --config=/config/nats.conf
            {{- if gt $replicas 1 }}
            - --routes={{ range $n := until $replicas }}{{ if $n }},{{ end }}nats://route:$(ROUTE_SECRET)@{{ include "dunlin.host" (list $ "nats" $n) }}:6222{{ end }}
            {{- end }}
          env: {{- include "dunlin.variables" (list (include "dunlin.nats.env" .) $nats) | nindent 12 }}
          ports:
            - { name: client, containerPort: 4222 }
            - { name: cluster, containerPort: 6222 }
          readinessProbe: { tcpSocket: { port: client }, periodSeconds: 2 }
          livenessProbe: { tcpSocket: { port: client }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
          {{- with $nats.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - { name: config, mountPath: /config, readOnly: true }
            {{- with $nats.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with $nats.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- with $nats.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
