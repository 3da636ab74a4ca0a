{{- /* These Jobs ask the nodes when they run, because a rollback and Argo CD apply manifests that were rendered without the cluster. */}}
{{- $set := printf "%s-node" (include "dunlin.name" .) }}
{{- $size := list (printf "--statefulset=%s" $set) (printf "--replicas=%d" (int .Values.node.replicas)) }}
{{- $admin := printf "--admin=%s" (include "dunlin.node.admin" .) }}
{{- $jobs := list }}

{{- if include "dunlin.hook.isOn" (list . "check") }}
{{- $wait := 60 }}
{{- $events := include "dunlin.hook.noNodeRuns" . | empty | ternary "pre-upgrade,pre-rollback" "pre-rollback" }}
{{- $args := concat (list "nodes" "check") $size (list (printf "--pod-admin=http://%s:9611" (include "dunlin.host" (list . "node" "{}"))) (printf "--wait-s=%d" $wait)) }}
{{- if ne (toString .Values.node.updateStrategy) "OnDelete" }}
{{- $args = append $args (printf "--revision=%s" (include "dunlin.node.revision" .)) }}
{{- end }}
{{- /* Variables, because an older image refuses unknown flags. */}}
{{- $env := list }}
{{- range include "dunlin.variables" (list (include "dunlin.node.env" .) .Values.node) | fromYamlArray }}
{{- if and (eq .name "DUNLIN_CLUSTER") .value (not (contains "$(" .value)) }}{{ $env = list (dict "name" "DUNLIN_CHECK_CLUSTER" "value" .value) }}{{ end }}
{{- end }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_KNOWN_HOST" "value" (printf "kubernetes.default.svc.%s." .Values.clusterDomain)) }}
{{- if include "dunlin.hook.isOn" (list . "checkClients") }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_DEPLOYMENT" "value" (printf "%s-gateway" (include "dunlin.name" .))) }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_GATEWAYS" "value" (include "dunlin.gateway.planned" .)) }}
{{- if not .Values.gateway.existingSecret }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_CONNECTIONS_MAX" "value" (int .Values.gateway.connectionsMax | toString)) }}
{{- end }}
{{- end }}
{{- $jobs = append $jobs (dict "name" "check" "events" $events "weight" 0 "wait" $wait "args" $args "env" $env) }}
{{- end }}

{{- /* Members that fewer nodes leave behind would still count as votes. No cluster can shrink to one node. */}}
{{- if and (include "dunlin.hook.isOn" (list . "removeNodes")) (gt (int .Values.node.replicas) 1) }}
{{- $wait := add (include "dunlin.node.grace" .) 120 }}
{{- $args := concat (list "nodes" "remove") $size (list $admin (printf "--wait-s=%d" $wait)) }}
{{- $jobs = append $jobs (dict "name" "remove" "events" "post-upgrade,post-rollback" "weight" 0 "wait" $wait "args" $args) }}
{{- end }}

{{- if (.Values.hooks).finishUpgrade }}
{{- $wait := 900 }}
{{- $jobs = append $jobs (dict "name" "finish" "events" "post-upgrade" "weight" 1 "wait" $wait "args" (list "upgrade" "--finish" "--yes" $admin (printf "--wait-s=%d" $wait))) }}
{{- end }}

{{- /* Optional, because the Secret does not exist before the first sync of Argo CD. */}}
{{- $token := dict "secretKeyRef" (dict "name" (include "dunlin.tokens" .) "key" "admin-token" "optional" true) }}
{{- range $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "dunlin.hook.metadata" (list $ "node" .name .events .weight) | nindent 2 }}
spec:
  # The commands try again by themselves.
  backoffLimit: 0
  {{ include "dunlin.hook.deadline" .wait }}
  template: {{- include "dunlin.hook.pod" (dict "root" $ "name" .name "args" .args "env" (prepend (.env | default list) (dict "name" "DUNLIN_ADMIN_TOKEN" "valueFrom" $token))) | nindent 4 }}
{{- end }}
