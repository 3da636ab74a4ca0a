{{/* Identifies the pod template. Nodes report it, so that a hook knows which of them an upgrade would restart. */}}
{{- define "dunlin.node.revision" -}}
{{- include "dunlin.node.pod" . | fromYaml | toJson | sha256sum | trunc 16 -}}
{{- end }}

{{/* Nothing here depends on the number of nodes, on the version of the chart, or on chance: each would restart all nodes. */}}
{{- define "dunlin.node.pod" -}}
{{- $node := .Values.node }}
metadata:
  {{- /* Mounted below. A pod keeps this file until it is replaced; from a ConfigMap, a pod of the
  previous version could read settings that it does not know. */}}
  {{- include "dunlin.pod.metadata" (list . "node" (dict "dunlin/node.toml" (include "dunlin.node.config" .))) | nindent 2 }}
spec:
  {{- include "dunlin.pod" (list . "node") | nindent 2 }}
  # Handing over all shards, then writing the checkpoint.
  terminationGracePeriodSeconds: {{ include "dunlin.node.grace" . }}
  containers:
    - name: node
      {{- include "dunlin.container" (list . .Values.image) | nindent 6 }}
      args: [node, --config, /config/node.toml{{ if (.Values.mastodon).enabled }}, --mastodon{{ end }}]
      {{- with concat ((.Values.mastodon).envFrom | default list) ($node.envFrom | default list) }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      env: {{- include "dunlin.variables" (list (include "dunlin.node.env" .) $node) | nindent 8 }}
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
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: config, mountPath: /config, readOnly: true }
        - { name: certificates, mountPath: /certs, readOnly: true }
        {{- include "dunlin.volumeMounts" (list . "node") | nindent 8 }}
    {{- with $node.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    - name: config
      downwardAPI:
        items: [{ path: node.toml, fieldRef: { fieldPath: "metadata.annotations['dunlin/node.toml']" } }]
    - name: certificates
      secret:
        secretName: {{ include "dunlin.node.certificates" . | quote }}
        defaultMode: 0440
        items:
          - { key: ca.crt, path: ca.crt }
          - { key: tls.crt, path: tls.crt }
          - { key: tls.key, path: tls.key }
    {{- include "dunlin.volumes" (list . "node") | nindent 4 }}
{{- end }}
