{{- $gateway := .Values.gateway }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dunlin.metadata" (list . "gateway") | nindent 2 }}
spec:
  {{- if not $gateway.autoscaling.enabled }}
  replicas: {{ $gateway.replicas }}
  {{- else }}
  {{- /* Without the field, an existing Deployment would go back to one gateway. */}}
  {{- with lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-gateway" (include "dunlin.name" .)) }}
  replicas: {{ .spec.replicas }}
  {{- end }}
  {{- end }}
  # The next gateway begins to stop when the last one has disconnected its clients.
  minReadySeconds: {{ include "dunlin.gateway.drain" . }}
  strategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } }
  selector:
    matchLabels: {{- include "dunlin.selector" (list . "gateway") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "dunlin.selector" (list . "gateway") | nindent 8 }}
        {{- with $gateway.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # Not of the apps and tokens: gateways read them again when they change.
        checksum/config: {{ include "dunlin.gateway.config" . | sha256sum }}
        {{- with $gateway.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "dunlin.pod" (list . "gateway") | nindent 6 }}
      # Accepting for a while, disconnecting all clients, and a reserve.
      terminationGracePeriodSeconds: {{ add $gateway.drain.delaySeconds (include "dunlin.gateway.drain" .) 15 }}
      containers:
        - name: gateway
          {{- include "dunlin.container" . | nindent 10 }}
          args: [gateway, --config, /config/gateway.toml{{ if (.Values.mastodon).enabled }}, --mastodon{{ end }}]
          {{- with (.Values.mastodon).envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- include "dunlin.env" (list . "gateway") | nindent 12 }}
            - name: DUNLIN_LISTEN
              value: {{ include "dunlin.listen" (list . 6001) | quote }}
            - name: DUNLIN_ADMIN
              value: {{ include "dunlin.listen" (list . 9601) | quote }}
            - name: DUNLIN_DRAIN_DELAY_S
              value: {{ $gateway.drain.delaySeconds | quote }}
            - name: DUNLIN_DRAIN_WINDOW_S
              value: {{ $gateway.drain.windowSeconds | quote }}
            - name: DUNLIN_DRAIN_PER_S
              value: {{ $gateway.drain.perSecond | int64 | quote }}
            {{- with $gateway.trustedProxies }}
            - name: DUNLIN_TRUSTED_PROXIES
              value: {{ . | quote }}
            {{- end }}
            {{- if $gateway.tls.existingSecret }}
            - { name: DUNLIN_TLS_CERT, value: /tls/tls.crt }
            - { name: DUNLIN_TLS_KEY, value: /tls/tls.key }
            {{- end }}
            {{- with $gateway.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: client, containerPort: 6001 }
            - { name: admin, containerPort: 9601 }
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 5
          # Slow on purpose: a restart disconnects every client.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- with $gateway.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          # Whole folders: Kubernetes never updates files that are mounted with subPath.
          volumeMounts:
            - { name: config, mountPath: /config, readOnly: true }
            {{- if $gateway.tls.existingSecret }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
            {{- include "dunlin.volumeMounts" (list . "gateway") | nindent 12 }}
      volumes:
        - name: config
          secret:
            secretName: {{ include "dunlin.gateway.secret" . }}
            defaultMode: 0440
            items: [{ key: gateway.toml, path: gateway.toml }]
        {{- with $gateway.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ . }}, defaultMode: 0440 }
        {{- end }}
        {{- include "dunlin.volumes" (list . "gateway") | nindent 8 }}
