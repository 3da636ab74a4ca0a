{{/*
Not empty if the pods of a role can read a reference to a secret: (list $ "gateway" REFERENCE). Variables can come
from `envFrom`, and files from a sidecar that an annotation asks for.
*/}}
{{- define "dunlin.hook.canRead" -}}
{{- $ := index . 0 -}}
{{- $role := index . 1 -}}
{{- $reference := index . 2 -}}
{{- $values := index $.Values $role -}}
{{- if hasKey $reference "secretKeyRef" }}{{ if eq $role "gateway" }}true{{ end }}
{{- else if hasKey $reference "env" }}
{{- if or $values.envFrom ($.Values.mastodon).envFrom }}true{{ end }}
{{- range $values.extraEnv }}{{ if eq .name (toString $reference.env) }}true{{ end }}{{ end }}
{{- else if hasKey $reference "file" }}
{{- if $values.podAnnotations }}true{{ end }}
{{- $folders := list "/secrets" "/tokens" "/bus" "/data" }}
{{- range $values.extraVolumeMounts }}{{ $folders = append $folders .mountPath }}{{ end }}
{{- range $folders }}{{ if hasPrefix . (toString $reference.file) }}true{{ end }}{{ end }}
{{- end }}
{{- end }}

{{/*
Points these references at files with valid stand-ins, and adds the files to a map. A hook runs before the Secrets
of the same change exist, and without the volumes and sidecars of a pod: (list $ "gateway" VALUE KEY FILES).
Prints nothing.
*/}}
{{- define "dunlin.hook.standIns" -}}
{{- $ := index . 0 -}}
{{- $role := index . 1 -}}
{{- $value := index . 2 -}}
{{- $key := index . 3 -}}
{{- $files := index . 4 -}}
{{- if kindIs "slice" $value }}
{{- range $value }}{{ include "dunlin.hook.standIns" (list $ $role . $key $files) }}{{ end }}
{{- else if not (kindIs "map" $value) }}
{{- else if and (eq (len $value) 1) (include "dunlin.hook.canRead" (list $ $role $value)) }}
{{- $name := printf "secret-%d" (len $files) }}
{{- $publicKey := "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAsXfLGuOlaGUNYel2hdafkSh/SWgJ3PHzUZUM1PUcMIU=\n-----END PUBLIC KEY-----" }}
{{- $special := dict "url" (printf "https://127.0.0.1/%s" $name) "apps_database" "postgres://dunlin@127.0.0.1/apps" "bus" "nats://127.0.0.1:4222" "public_key" $publicKey "public_keys" $publicKey }}
{{- $_ := set $files $name (get $special $key | default (sha256sum $name)) }}
{{- $_ := set (unset $value (keys $value | first)) "file" (printf "/config/%s" $name) }}
{{- else }}
{{- range $name, $inner := $value }}{{ include "dunlin.hook.standIns" (list $ $role $inner $name $files) }}{{ end }}
{{- end }}
{{- end }}

{{/* Points the path of a password at a stand-in, if pods can read it: (list $ "gateway" MAP KEY). Prints nothing. */}}
{{- define "dunlin.hook.passwordFile" -}}
{{- $map := index . 2 | default dict -}}
{{- $path := get $map (last .) -}}
{{- if and $path (include "dunlin.hook.canRead" (list (first .) (index . 1) (dict "file" $path))) }}{{ $_ := set $map (last .) "/config/stand-in" }}{{ end }}
{{- end }}

{{/* Marks the Secret or ConfigMap of a variable, or of an entry of `envFrom`, as optional. Prints nothing. */}}
{{- define "dunlin.hook.optional" -}}
{{- range pick (. | default dict) "secretKeyRef" "configMapKeyRef" "secretRef" "configMapRef" }}{{ $_ := set . "optional" true }}{{ end }}
{{- end }}
