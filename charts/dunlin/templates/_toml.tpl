{{/*
A map as TOML. Lists of maps become [[tables]]. Numbers and texts are written as in JSON, because
Helm's toToml turns 30 into 30.0, which Dunlin refuses.
*/}}
{{- define "dunlin.toml" -}}
{{- include "dunlin.toml.table" (list "" .) -}}
{{- end }}

{{/* Takes the prefix for the names of inner tables, such as "apps.", and a map. */}}
{{- define "dunlin.toml.table" -}}
{{- $prefix := first . -}}
{{- $tables := dict -}}
{{- range $name, $value := last . }}
{{- $key := ternary $name (toJson $name) (regexMatch "^[-_a-zA-Z0-9]+$" $name) }}
{{- $path := print $prefix $key }}
{{- if kindIs "map" $value }}{{ $_ := set $tables $path (list (printf "[%s]" $path) (list $value)) }}
{{- else if and (eq $name "public_keys") (kindIs "slice" $value) }}
{{- /* Texts and references can be mixed. */}}
{{ $key }} = [{{ range $value }}{{ if kindIs "map" . }}{ {{ include "dunlin.toml" . | trim }} }{{ else }}{{ toJson . }}{{ end }}, {{ end }}]
{{- else if and (kindIs "slice" $value) (kindIs "map" (first $value)) }}{{ $_ := set $tables $path (list (printf "[[%s]]" $path) $value) }}
{{- else if not (kindIs "invalid" $value) }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- range $path, $table := $tables }}
{{- range last $table }}

{{ first $table }}
{{- include "dunlin.toml.table" (list (print $path ".") .) }}
{{- end }}
{{- end }}
{{- end }}
