{{/* A quantity of Kubernetes, such as 500m or 2Gi, in thousandths. Empty if it has another form. */}}
{{- define "dunlin.quantity" -}}
{{- $text := toString . }}
{{- $unit := regexFind "[a-zA-Z]*$" $text }}
{{- $factors := dict "m" 0.001 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- if and (hasKey $factors $unit) (regexMatch `^[0-9.]` $text) }}{{ mulf (trimSuffix $unit $text) (get $factors $unit) 1000 | int64 }}{{ end }}
{{- end }}

{{/* Sentences about values that Kubernetes would reject after other objects have changed, as a JSON list. */}}
{{- define "dunlin.rejectedValues" -}}
{{- $errors := list }}
{{- range $role := .Values.nats.enabled | ternary (list "gateway" "node" "nats") (list "gateway" "node") }}
{{- $resources := (index $.Values $role).resources }}
{{- range $name, $request := ($resources).requests }}
{{- $limit := get ($resources.limits | default dict) $name }}
{{- if and (include "dunlin.quantity" $limit) (gt (include "dunlin.quantity" $request | int64) (include "dunlin.quantity" $limit | int64)) }}
{{- $errors = append $errors (printf "%s.resources: requests.%s is %v, which is above the limit of %v. Lower the request, or raise the limit." $role $name $request $limit) }}
{{- end }}
{{- end }}
{{- end }}
{{- $live := lookup "apps/v1" "StatefulSet" (include "dunlin.namespace" .) (printf "%s-node" (include "dunlin.name" .)) }}
{{- $new := .Values.node.persistence }}
{{- with ($live.spec).volumeClaimTemplates }}
{{- $claim := (first .).spec }}
{{- $size := $claim.resources.requests.storage }}
{{- if ne (include "dunlin.quantity" $size) (include "dunlin.quantity" $new.size) }}
{{- $errors = append $errors (printf "node.persistence.size: Kubernetes cannot change this in a StatefulSet. Keep %v, and enlarge each volume with `kubectl edit pvc`." $size) }}
{{- end }}
{{- /* An admission controller may have added a class that the values lack. */}}
{{- $class := hasKey $claim "storageClassName" | ternary ($claim.storageClassName | default "-") "" }}
{{- if and $new.storageClass (ne $new.storageClass $class) }}
{{- $errors = append $errors (printf "node.persistence.storageClass: Kubernetes cannot change this in a StatefulSet. Keep %q." $class) }}
{{- end }}
{{- end }}
{{- toJson $errors }}
{{- end }}
