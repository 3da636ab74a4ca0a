{{- $gateway := .Values.gateway }}
{{- $replicas := include "dunlin.gateway.replicas" . }}
{{- $references := dict }}
{{- if not $gateway.existingSecret }}
{{- include "dunlin.references" (list (deepCopy (list (.Values.apps | default list) ($gateway.config | default dict))) $references) }}
{{- end }}
{{- $annotations := include "dunlin.warningAnnotations" . | fromYaml }}
{{- if not $replicas }}{{ $_ := set $annotations "dunlin/replicas" "autoscaler" }}{{ end }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dunlin.metadata" (list . "gateway" (dict "annotations" $annotations)) | nindent 2 }}
spec:
  {{- with $replicas }}
  replicas: {{ . }}
  {{- end }}
  # The next gateway begins to stop when the last one has disconnected its clients.
  minReadySeconds: {{ include "dunlin.gateway.drain" . }}
  strategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } }
  selector:
    matchLabels: {{- include "dunlin.selector" (list . "gateway") | nindent 6 }}
  template:
    metadata:
      {{- /* Not of the apps and tokens: gateways read them again when they change. */}}
      {{- include "dunlin.pod.metadata" (list . "gateway" (dict "checksum/config" (include "dunlin.gateway.config" . | sha256sum))) | nindent 6 }}
    spec:
      {{- include "dunlin.pod" (list . "gateway") | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "dunlin.gateway.stop" . }}
      containers:
        - name: gateway
          {{- include "dunlin.container" (list . .Values.image) | nindent 10 }}
          args: [gateway, --config, /config/gateway.toml{{ if (.Values.mastodon).enabled }}, --mastodon{{ end }}]
          {{- with concat ((.Values.mastodon).envFrom | default list) ($gateway.envFrom | default list) }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          env: {{- include "dunlin.variables" (list (include "dunlin.gateway.env" .) $gateway) | nindent 12 }}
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
            {{- if $references }}
            - { name: referenced-secrets, mountPath: /secrets, readOnly: true }
            {{- end }}
            {{- include "dunlin.volumeMounts" (list . "gateway") | nindent 12 }}
        {{- with $gateway.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          secret:
            secretName: {{ include "dunlin.gateway.secret" . | quote }}
            defaultMode: 0440
            items: [{ key: gateway.toml, path: gateway.toml }]
        {{- with $gateway.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- with $references }}
        - name: referenced-secrets
          projected:
            defaultMode: 0440
            sources:
              {{- range $path, $reference := . }}
              - secret: { name: {{ quote $reference.name }}, items: [{ key: {{ quote $reference.key }}, path: {{ quote $path }} }] }
              {{- end }}
        {{- end }}
        {{- include "dunlin.volumes" (list . "gateway") | nindent 8 }}
