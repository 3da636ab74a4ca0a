{{/* The secrets that each rendering makes again, as a JSON list. */}}
{{- define "dunlin.generated" -}}
{{- $generated := list }}
{{- if not .Values.gateway.existingSecret }}
{{- range .Values.apps }}
{{- if not .secret }}{{ $generated = append $generated (printf "the secret of the app %s (apps[].secret)" .id) }}{{ end }}
{{- end }}
{{- end }}
{{- if not (.Values.admin).existingSecret }}{{ $generated = append $generated "the tokens (admin.existingSecret)" }}{{ end }}
{{- if and .Values.nats.enabled (not .Values.nats.existingSecret) }}{{ $generated = append $generated "the passwords of NATS (nats.existingSecret)" }}{{ end }}
{{- if include "dunlin.node.generatesCertificates" . }}{{ $generated = append $generated "the certificates of the nodes (node.certificates.source)" }}{{ end }}
{{- toJson $generated }}
{{- end }}

{{/* The values that have no effect, because the chart sets the same thing, as a JSON list of sentences. */}}
{{- define "dunlin.overriddenValues" -}}
{{- $found := list }}
{{- $owners := dict
  "cluster" "cluster" "log" "logFormat" "listen" "gateway.service.port" "admin_token_file" "admin"
  "bus" "nats.urls" "bus_user" "nats.users" "bus_password" "nats.existingSecret" "bus_password_encoded" "nats.passwordsEncoded" "bus_creds" "nats.credentialsFiles" "bus_ca" "nats.ca"
  "drain_delay_s" "gateway.drain.delaySeconds" "drain_window_s" "gateway.drain.windowSeconds" "drain_per_s" "gateway.drain.perSecond"
  "rebalance" "gateway.rebalance" "rebalance_per_s" "gateway.rebalancePerSecond" "trusted_proxies" "gateway.trustedProxies"
  "tls_cert" "gateway.tls" "tls_key" "gateway.tls" "http2" "gateway.http2" "compression" "gateway.compression"
  "bootstrap_expect" "node.bootstrapExpect" "drain_timeout_s" "node.drainTimeoutSeconds" "certs" "node.certificates" }}
{{- range $role := tuple "gateway" "node" }}
{{- $config := (index $.Values $role).config | default dict }}
{{- /* A variable wins over the file. */}}
{{- range include "dunlin.variables" (list (include (printf "dunlin.%s.env" $role) $) dict) | fromYamlArray }}
{{- $key := trimPrefix "DUNLIN_" .name | lower }}
{{- if hasKey $config $key }}
{{- $remedy := hasKey $owners $key | ternary (printf "set %s" (get $owners $key)) (printf "the chart sets %s, which %s.extraEnv can replace" .name $role) }}
{{- $found = append $found (printf "%s.config.%s has no effect: %s." $role $key $remedy) }}
{{- end }}
{{- end }}
{{- if hasKey $config "namespaces" }}{{ $found = append $found (printf "%s.config.namespaces has no effect: set namespaces." $role) }}{{ end }}
{{- end }}
{{- range $role := tuple "gateway" "node" "nats" "dashboard" }}
{{- range $label, $_ := include "dunlin.selector" (list $ $role) | fromYaml }}
{{- if hasKey ((index $.Values $role).podLabels | default dict) $label }}{{ $found = append $found (printf "%s.podLabels cannot change %s, by which the chart selects pods." $role $label) }}{{ end }}
{{- end }}
{{- end }}
{{- with .Values.gateway }}
{{- if and .existingSecret .config }}
{{- $found = append $found "gateway.config has no effect beside gateway.existingSecret: write these settings into your gateway.toml." }}
{{- else if and (kindIs "map" (.config).limits) (hasKey .config.limits "connections_max") }}
{{- $found = append $found "gateway.config.limits.connections_max has no effect: set gateway.connectionsMax." }}
{{- end }}
{{- if and .ingress.enabled (eq .ingress.preset "gce") }}
{{- range keys (pick (.service.annotations | default dict) "cloud.google.com/neg" "cloud.google.com/backend-config") | sortAlpha }}
{{- $found = append $found (printf "The preset gce replaces %s in gateway.service.annotations." .) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.metrics.sumShards (hasKey (.Values.node.config | default dict) "metrics_sum_shards") }}
{{- $found = append $found "node.config.metrics_sum_shards has no effect beside metrics.sumShards." }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* The warnings that follow from the values alone, as a map by subject in JSON. */}}
{{- define "dunlin.warnings" -}}
{{- $warnings := dict }}
{{- $scaling := .Values.gateway.autoscaling }}
{{- $isByConnections := ne ($scaling.connections | default "none") "none" }}
{{- if and $scaling.enabled (not $isByConnections) }}
{{- $_ := set $warnings "autoscaling" "Gateways are scaled by CPU only, which idle connections do not use: set gateway.autoscaling.connections." }}
{{- else if and $isByConnections (not $scaling.enabled) }}
{{- $_ := set $warnings "autoscaling" "gateway.autoscaling.connections has no effect without gateway.autoscaling.enabled=true." }}
{{- end }}
{{- if eq (int ($scaling.enabled | ternary $scaling.minReplicas .Values.gateway.replicas)) 1 }}
{{- $_ := set $warnings "gateways" "There may be only one gateway. If its machine fails, no client is served until Kubernetes replaces it, which takes about six minutes." }}
{{- end }}
{{- if eq (int .Values.node.replicas) 1 }}
{{- $_ := set $warnings "nodes" "There is one node. If its machine fails, the history of all channels is lost, and nothing is delivered until it is back." }}
{{- end }}
{{- if and .Values.nats.enabled (eq (include "dunlin.nats.replicas" .) "1") }}
{{- $_ := set $warnings "nats" (print
  "There is one NATS server. If its machine fails, nothing is published or delivered, and no client can connect, until that machine is back: Kubernetes does not replace the pod. Set nats.replicas=3"
  (empty .Values.nats.existingSecret | ternary "." ", with a route-password in nats.existingSecret.")) }}
{{- end }}
{{- if not (include "dunlin.hook.isOn" (list . "checkClients")) }}
{{- $_ := set $warnings "clients" "hooks.checkClients is off, so a later upgrade, or a rollback to this revision, can lock clients out." }}
{{- end }}
{{- with include "dunlin.overriddenValues" . | fromJsonArray }}{{ $_ := set $warnings "values" (join " " .) }}{{ end }}
{{- toJson $warnings }}
{{- end }}

{{/* Annotations with the warnings that users of Argo CD and `helm template` need, because they see no notes. */}}
{{- define "dunlin.warningAnnotations" -}}
{{- with include "dunlin.generated" . | fromJsonArray }}
dunlin/warning-secrets: {{ printf "Argo CD and helm template replace these at each rendering, unless you give your own: %s." (join ", " .) | quote }}
{{- end }}
{{- range $subject, $text := include "dunlin.warnings" . | fromJson }}
dunlin/warning-{{ $subject }}: {{ quote $text }}
{{- end }}
{{- end }}
