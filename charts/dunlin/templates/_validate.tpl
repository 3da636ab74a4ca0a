{{/* Nodes that the cluster has now; 0 if it does not exist, or if the cluster cannot be asked (helm template). */}}
{{- define "dunlin.nodes.live" -}}
{{- $set := lookup "apps/v1" "StatefulSet" (include "dunlin.namespace" .) (printf "%s-node" (include "dunlin.name" .)) -}}
{{- if $set }}{{ $set.spec.replicas }}{{ else }}0{{ end }}
{{- end }}

{{/* Fails with everything that is wrong about the values and that the schema cannot see. */}}
{{- define "dunlin.validate" -}}
{{- $errors := list -}}
{{- $live := include "dunlin.nodes.live" . | int -}}
{{- $new := int .Values.node.replicas -}}
{{- if eq $new 2 }}
{{- $errors = append $errors "node.replicas: with two nodes, the loss of either stops the cluster. Use 1, or 3 and more." }}
{{- else if and (lt $new $live) (lt $new 3) }}
{{- $errors = append $errors (printf "node.replicas: the cluster has %d nodes and needs at least 3 of them to go on." $live) }}
{{- else if gt (sub $live $new) 2 }}
{{- $errors = append $errors (printf "node.replicas: at most two nodes can leave at once. The cluster has %d: set %d first." $live (sub $live 2)) }}
{{- end }}
{{- if and .Release.IsInstall (gt (int .Values.node.bootstrapExpect) $new) }}
{{- $errors = append $errors "node.bootstrapExpect: the cluster would wait for more nodes than node.replicas." }}
{{- end }}
{{- if ge (include "dunlin.node.drain" . | int) (include "dunlin.node.grace" . | int) }}
{{- $errors = append $errors "node.drainTimeoutSeconds: a node would be killed before it writes its checkpoint. Raise node.terminationGracePeriodSeconds." }}
{{- end }}
{{- $hasOtherApps := or .Values.storedApps .Values.gateway.existingSecret (.Values.gateway.config).apps_database (.Values.mastodon).enabled .Values.gateway.envFrom }}
{{- range .Values.gateway.extraEnv }}
{{- if has .name (list "DUNLIN_APPS" "DUNLIN_APPS_DATABASE") }}{{ $hasOtherApps = true }}{{ end }}
{{- end }}
{{- if not (or .Values.apps $hasOtherApps) }}
{{- $errors = append $errors "apps: gateways need at least one app, gateway.config.apps_database, or storedApps=true." }}
{{- end }}
{{- $names := list "admin" "metrics" }}
{{- range (.Values.admin).tokens }}
{{- if has .name $names }}{{ $errors = append $errors (printf "admin.tokens: the name %s is taken." .name) }}{{ end }}
{{- $names = append $names .name }}
{{- end }}
{{- if eq (toString .Values.node.updateStrategy) "OnDelete" }}
{{- $nodes := lookup "apps/v1" "StatefulSet" (include "dunlin.namespace" .) (printf "%s-node" (include "dunlin.name" .)) }}
{{- /* Server-side apply cannot remove a default that it has never set. */}}
{{- range ($nodes.metadata).managedFields }}
{{- if and (eq .operation "Apply") (dig "fieldsV1" "f:spec" "f:selector" nil . | kindIs "map") (not (dig "fieldsV1" "f:spec" "f:updateStrategy" nil .)) $nodes.spec.updateStrategy.rollingUpdate }}
{{- $errors = append $errors (printf `node.updateStrategy: in a release of an earlier chart, first run: kubectl patch statefulset --namespace %s %s --patch '{"spec":{"updateStrategy":{"rollingUpdate":null}}}'` $nodes.metadata.namespace $nodes.metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.admin }}
{{- if and .existingSecret (not .plainTokens) (or .tokens .extraScopes) }}
{{- $errors = append $errors "admin.tokens and admin.extraScopes: write them into admin-tokens of admin.existingSecret, or set admin.plainTokens." }}
{{- else if and .plainTokens (not .existingSecret) }}
{{- $errors = append $errors "admin.plainTokens: needs admin.existingSecret." }}
{{- end }}
{{- end }}
{{- if and .Values.nats.enabled .Values.nats.existingSecret }}
{{- $passwords := (lookup "v1" "Secret" (include "dunlin.namespace" .) .Values.nats.existingSecret).data | default dict }}
{{- range tuple "gateway-password" "node-password" }}
{{- if contains "'" (get $passwords . | b64dec) }}
{{- $errors = append $errors (printf "nats.existingSecret: nats-server cannot read %s, which contains an apostrophe." .) }}
{{- end }}
{{- end }}
{{- if and (gt (include "dunlin.nats.replicas" . | int) 1) (regexMatch "[^-._~+=@:!$&()*;a-zA-Z0-9]" (get $passwords "route-password" | b64dec)) }}
{{- $errors = append $errors "nats.existingSecret: route-password has a character that nats-server cannot use in a URL. Make it with `openssl rand -hex 24`." }}
{{- end }}
{{- end }}
{{- if include "dunlin.hook.isOn" (list . "check") }}
{{- $errors = concat $errors (include "dunlin.rejectedValues" . | fromJsonArray) }}
{{- if $live }}{{ $errors = concat $errors (include "dunlin.missingSecrets" . | fromJsonArray) }}{{ end }}
{{- end }}
{{- with .Values.gateway.service }}
{{- if and .nodePort (eq .type "ClusterIP") }}
{{- $errors = append $errors "gateway.service.nodePort: needs the type NodePort or LoadBalancer." }}
{{- end }}
{{- if and (or .loadBalancerClass .loadBalancerSourceRanges) (ne .type "LoadBalancer") }}
{{- $errors = append $errors "gateway.service.loadBalancerClass and loadBalancerSourceRanges: need the type LoadBalancer." }}
{{- end }}
{{- end }}
{{- with .Values.dashboard }}
{{- if and (.ingress).enabled (not .ingress.hosts) }}
{{- $errors = append $errors "dashboard.ingress.hosts: name a host, or the dashboard would answer for all." }}
{{- end }}
{{- if and (.httpRoute).enabled (not (and .httpRoute.parentRefs .httpRoute.hostnames)) }}
{{- $errors = append $errors "dashboard.httpRoute: set parentRefs and hostnames." }}
{{- end }}
{{- end }}
{{- if and .Values.nats.enabled .Values.nats.urls }}
{{- $errors = append $errors "nats.urls: set nats.enabled=false to use your own NATS." }}
{{- else if not (or .Values.nats.enabled .Values.nats.urls) }}
{{- $errors = append $errors "nats: set nats.urls, or nats.enabled=true." }}
{{- end }}
{{- if and .Values.nats.credentialsFiles (or .Values.nats.enabled (not .Values.nats.existingSecret)) }}
{{- $errors = append $errors "nats.credentialsFiles: needs nats.existingSecret, and your own NATS." }}
{{- end }}
{{- with .Values.gateway.autoscaling }}
{{- if and .enabled (eq .connections "none") (not .cpu) }}
{{- $errors = append $errors "gateway.autoscaling: without connections and cpu, nothing is left to scale by." }}
{{- end }}
{{- if gt (int .minReplicas) (int .maxReplicas) }}
{{- $errors = append $errors "gateway.autoscaling: minReplicas is larger than maxReplicas." }}
{{- end }}
{{- end }}
{{- if and .Values.gateway.httpRoute.enabled (not .Values.gateway.httpRoute.parentRefs) }}
{{- $errors = append $errors "gateway.httpRoute.parentRefs: name the Gateway." }}
{{- end }}
{{- if and (eq .Values.node.certificates.source "existingSecret") (not .Values.node.certificates.existingSecret) }}
{{- $errors = append $errors "node.certificates.existingSecret: name the Secret." }}
{{- end }}
{{- with $errors }}
{{- fail (printf "\n  %s" (join "\n  " .)) }}
{{- end }}
{{- end }}
