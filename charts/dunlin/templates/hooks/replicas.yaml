{{- /* Keeps the number of gateways when a manifest without `replicas` follows one with it. */}}
{{- if and .Values.gateway.autoscaling.enabled (include "dunlin.hook.isOn" (list . "keepReplicas")) }}
{{- $deployment := printf "%s-gateway" (include "dunlin.name" .) }}
{{- $name := printf "%s-replicas" $deployment }}
{{- $namespace := include "dunlin.namespace" . }}
{{- $hook := list . "gateway" "replicas" "pre-upgrade,pre-rollback" }}
{{- $account := "/var/run/secrets/kubernetes.io/serviceaccount" }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dunlin.hook.metadata" (append $hook 1) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "dunlin.hook.metadata" (append $hook 1) | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [deployments], resourceNames: [{{ $deployment }}], verbs: [get, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "dunlin.hook.metadata" (append $hook 2) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $namespace }} }]
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "dunlin.hook.metadata" (append $hook 3) | nindent 2 }}
spec:
  backoffLimit: 2
  {{ include "dunlin.hook.deadline" 0 }}
  {{- $host := .Values.ipv6 | ternary "[$(KUBERNETES_SERVICE_HOST)]" "$(KUBERNETES_SERVICE_HOST)" }}
  {{- /* Its own name keeps the pod out of the policy for egress, which has no rule for the Kubernetes API. */}}
  template: {{- include "dunlin.hook.pod" (dict "root" . "name" "replicas" "serviceAccount" $name
    "labels" (dict "app.kubernetes.io/name" "dunlin-hook")
    "args" (list "disown-replicas" (printf "--api=https://%s:$(KUBERNETES_SERVICE_PORT)" $host) (printf "--token-file=%s/token" $account) $namespace $deployment)
    "env" (list (dict "name" "SSL_CERT_FILE" "value" (printf "%s/ca.crt" $account)))) | nindent 4 }}
{{- end }}
