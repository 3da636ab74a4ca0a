{{/*
`replicas` of the gateways; empty if an autoscaler owns the number.

A manifest that drops the field resets a Deployment to one pod. With server-side apply, the hook in
hooks/replicas.yaml prevents that. Client-side apply (Helm 3) compares with the manifest of the previous
revision, which no hook can change. There, a release that has had the field keeps it, with the live number.
*/}}
{{- define "dunlin.gateway.replicas" -}}
{{- if not .Values.gateway.autoscaling.enabled }}
{{- int .Values.gateway.replicas }}
{{- else }}
{{- $name := printf "%s-gateway" (include "dunlin.name" .) }}
{{- $namespace := include "dunlin.namespace" . }}
{{- with lookup "apps/v1" "Deployment" $namespace $name }}
{{- $isDropped := hasKey (.metadata.annotations | default dict) "dunlin/replicas" }}
{{- /* Earlier charts have no annotation, and left the field out only in the first revision. */}}
{{- range tuple $name (printf "keda-hpa-%s" $name) }}
{{- if and (eq $.Release.Revision 2) (lookup "autoscaling/v2" "HorizontalPodAutoscaler" $namespace .) }}{{ $isDropped = true }}{{ end }}
{{- end }}
{{- $isServerSide := false }}
{{- $isScaled := false }}
{{- range .metadata.managedFields }}
{{- if and (eq .operation "Apply") (dig "fieldsV1" "f:spec" "f:selector" nil . | kindIs "map") }}
{{- $isServerSide = not (hasPrefix "v3" $.Capabilities.HelmVersion.Version) }}
{{- else if dig "fieldsV1" "f:spec" "f:replicas" nil . | kindIs "map" }}
{{- $isScaled = true }}
{{- end }}
{{- end }}
{{- if not (or $isDropped (and $isServerSide (or $isScaled (include "dunlin.hook.isOn" (list $ "keepReplicas"))))) }}
{{- int .spec.replicas }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The gateways that the present clients can count on: a number, or the range of an autoscaler that does not see clients. */}}
{{- define "dunlin.gateway.planned" -}}
{{- $scaling := .Values.gateway.autoscaling }}
{{- with include "dunlin.gateway.replicas" . }}{{ . }}
{{- else }}
{{- if eq ($scaling.connections | default "none") "none" }}{{ int $scaling.minReplicas }}-{{ end }}{{ int $scaling.maxReplicas }}
{{- end }}
{{- end }}
