{{/* The keys of the operator's own Secrets and ConfigMaps without which pods do not start, as a list in YAML. An empty key means any. */}}
{{- define "dunlin.ownSecrets" -}}
{{- $needed := list }}
{{- with .Values.gateway.existingSecret }}
{{- $needed = append $needed (list "gateway.existingSecret" . "gateway.toml") }}
{{- else }}
{{- range $value, $settings := dict "apps" .Values.apps "gateway.config" .Values.gateway.config }}
{{- $references := dict }}
{{- include "dunlin.references" (list (deepCopy (list $settings)) $references) }}
{{- range $references }}{{ $needed = append $needed (list $value .name .key) }}{{ end }}
{{- end }}
{{- end }}
{{- with (.Values.admin).existingSecret }}
{{- $keys := list "admin-token" "metrics-token" }}
{{- range $.Values.admin.tokens }}{{ if not .sha256 }}{{ $keys = append $keys (printf "%s-token" .name) }}{{ end }}{{ end }}
{{- $needed = append $needed (concat (list "admin.existingSecret" .) (empty $.Values.admin.plainTokens | ternary (list "admin-tokens") $keys)) }}
{{- end }}
{{- with .Values.nats.existingSecret }}
{{- $keys := empty $.Values.nats.credentialsFiles | ternary (list "gateway-password" "node-password") (list "gateway.creds" "node.creds") }}
{{- if and $.Values.nats.enabled (gt (include "dunlin.nats.replicas" $ | int) 1) }}{{ $keys = append $keys "route-password" }}{{ end }}
{{- $needed = append $needed (concat (list "nats.existingSecret" .) $keys) }}
{{- end }}
{{- with .Values.nats.ca }}{{ $needed = append $needed (list "nats.ca" . "ca.crt") }}{{ end }}
{{- if not (or (include "dunlin.node.generatesCertificates" .) (eq .Values.node.certificates.source "certManager")) }}
{{- $needed = append $needed (list "node.certificates.existingSecret" (include "dunlin.node.certificates" .) "ca.crt" "tls.crt" "tls.key") }}
{{- end }}
{{- /* For an Ingress, cert-manager may create this Secret after the change. */}}
{{- if not .Values.gateway.ingress.enabled }}
{{- with .Values.gateway.tls.existingSecret }}{{ $needed = append $needed (list "gateway.tls.existingSecret" . "tls.crt" "tls.key") }}{{ end }}
{{- end }}
{{- range $role := .Values.nats.enabled | ternary (list "gateway" "node" "nats") (list "gateway" "node") }}
{{- $values := index $.Values $role }}
{{- range $value := tuple "extraEnv" "envFrom" "extraVolumes" }}
{{- range $item := index $values $value }}
{{- range $field, $reference := pick ($item.valueFrom | default $item) "secretKeyRef" "secretRef" "secret" "configMapKeyRef" "configMapRef" "configMap" }}
{{- /* The chart's own objects can get the key in this change. */}}
{{- $name := ($reference).name | default ($reference).secretName | toString }}
{{- $isOfChart := regexMatch (printf "^%s-(gateway|nats|tokens|node-certificates)$" (include "dunlin.name" $)) $name }}
{{- if and $reference (not $reference.optional) (not $isOfChart) }}
- {{ dict "kind" (hasPrefix "secret" $field | ternary "Secret" "ConfigMap") "value" (printf "%s.%s" $role $value) "name" $name "key" ($reference.key | default "" | toString) | toJson }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- range $entry := $needed }}
{{- range slice $entry 2 }}
- {{ dict "kind" "Secret" "value" (index $entry 0) "name" (index $entry 1 | toString) "key" (toString .) | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* A sentence for each of them that the cluster lacks, as a JSON list. Empty if the same change may create Secrets. */}}
{{- define "dunlin.missingSecrets" -}}
{{- $mayCreate := or .Values.extraObjects (not .Chart.IsRoot) }}
{{- range tuple .Values.gateway .Values.node .Values.nats }}
{{- range .extraVolumes }}{{ if .csi }}{{ $mayCreate = true }}{{ end }}{{ end }}
{{- end }}
{{- $missing := list }}
{{- range empty $mayCreate | ternary (include "dunlin.ownSecrets" . | fromYamlArray) list }}
{{- $object := lookup "v1" .kind (include "dunlin.namespace" $) .name }}
{{- if not $object }}
{{- $missing = append $missing (printf "%s: there is no %s %s, so pods would not start. Create it first." .value .kind .name) }}
{{- else if and .key (not (hasKey ($object.data | default dict) .key)) }}
{{- $missing = append $missing (printf "%s: the %s %s has no key %s, so pods would not start. Add it first." .value .kind .name .key) }}
{{- end }}
{{- end }}
{{- uniq $missing | toJson }}
{{- end }}
