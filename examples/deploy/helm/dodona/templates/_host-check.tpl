{{/* Takes (list $ CONFIG), and fails on a setting that would keep the hosts from starting. */}}
{{- define "dodona.checkHostConfig" -}}
{{- $rules := dict }}
{{- range (first .).Files.Get "host-settings.txt" | replace "\r" "" | trim | splitList "\n" }}
{{- $words := splitList " " . }}
{{- $_ := set $rules (first $words) (rest $words) }}
{{- end }}
{{- include "dodona.checkSection" (list $rules "" "host.config" (last .)) }}
{{- end }}

{{/* Takes (list RULES PREFIX PATH SECTION). PREFIX selects the rules, and PATH is for errors. */}}
{{- define "dodona.checkSection" -}}
{{- $rules := first . }}
{{- if not (kindIs "map" (last .)) }}
{{- fail (printf "%s must be a mapping, got %s" (index . 2) (toJson (last .))) }}
{{- end }}
{{- range $name, $value := last . }}
{{- $key := print (index $ 1) $name }}
{{- $path := print (index $ 2) "." $name }}
{{- $rule := get $rules $key | default (list "") }}
{{- $isSection := contains (print " " $key ".") (print " " (keys $rules | join " ")) }}
{{- if not (or $isSection (first $rule)) }}
{{- fail (printf "%s is not a setting; the chart's host-settings.txt lists them" $path) }}
{{- else if kindIs "invalid" $value }}
{{- else if and $isSection (or (kindIs "map" $value) (not (first $rule))) }}
{{- include "dodona.checkSection" (list $rules (print $key ".") $path $value) }}
{{- else if and (eq (first $rule) "plugins") (kindIs "map" $value) }}
{{- range $plugin, $settings := $value }}
{{- include "dodona.checkSection" (list $rules "PLUGIN." (print $path "." $plugin) ($settings | default dict)) }}
{{- end }}
{{- else }}
{{- with include "dodona.violation" (list $rule $value) }}
{{- fail (printf "%s must be %s, got %s" $path . (toJson $value)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list RULE VALUE), and describes the valid values unless VALUE is one. */}}
{{- define "dodona.violation" -}}
{{- $type := first (first .) }}
{{- $args := rest (first .) }}
{{- $value := last . }}
{{- $text := ternary $value (toJson $value) (kindIs "string" $value) | trim }}
{{- if or (eq $type "any") (and (eq $type "list") (kindIs "slice" $value)) (and (eq $text "") (has `""` $args)) }}
{{- else if eq $type "plugins" }}a mapping
{{- else if or (kindIs "map" $value) (kindIs "slice" $value) }}a single value
{{- else if and (eq $type "bool") (not (regexMatch "^(?i:true|yes|on|t|1|false|no|off|f|0)$" $text)) }}true or false
{{- else if and (eq $type "enum") (not (has (lower $text) $args)) }}one of {{ join ", " $args }}
{{- else if and (eq $type "address") (not (regexMatch `^.+:[\w-]*$` $text)) }}HOST:PORT
{{- else if has $type (list "duration" "size" "integer") }}
{{- $number := include "dodona.number" (list $type $text) }}
{{- $min := include "dodona.number" (list $type (first $args)) }}
{{- $max := include "dodona.number" (list $type (index $args 1)) }}
{{- $inRange := and $number (ge (float64 $number) (float64 $min)) (or (not $max) (le (float64 $number) (float64 $max))) }}
{{- if not (or $inRange (has $number $args)) }}
{{- ternary "an" "a" (eq $type "integer") }} {{ $type }} {{ if $max }}from {{ first $args }} to {{ index $args 1 }}{{ else }}of at least {{ first $args }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list TYPE TEXT), and returns milliseconds, bytes or the integer. It is empty if TEXT is invalid. */}}
{{- define "dodona.number" -}}
{{- $term := `([0-9]+\.?[0-9]*|\.[0-9]+)\p{Zs}*(\pL*)\p{Zs}*` }}
{{- $syntax := dict "integer" `^\+?[0-9]+$` "size" (print `^\+?` $term "$") "duration" (print `^\+?(` $term ")+$") }}
{{- $units := get (dict
  "integer" (dict "" 1)
  "size" (dict "b?" 1 "kb?" 1e3 "mb?" 1e6 "gb?" 1e9 "tb?" 1e12 "kib?" 1024 "mib?" 1048576 "gib?" 1073741824 "tib?" 1099511627776)
  "duration" (dict "ns" 1e-6 "[uµμ]s" 1e-3 "ms|msec|milliseconds?" 1 "s|secs?|seconds?" 1e3 "(?-i:m)|mins?|minutes?" 6e4
    "h|hrs?|hours?" 36e5 "d|days?" 864e5 "w|weeks?" 6048e5)) (first .) }}
{{- $valid := regexMatch (get $syntax (first .)) (last .) }}
{{- $total := 0.0 }}
{{- range regexFindAll $term (last .) -1 }}
{{- $unit := regexReplaceAll $term . "${2}" }}
{{- $factor := 0 }}
{{- range $pattern, $size := $units }}
{{- if regexMatch (print "^(?i:" $pattern ")$") $unit }}{{ $factor = $size }}{{ end }}
{{- end }}
{{- $valid = and $valid (or $factor (eq (last $) "0")) }}
{{- $total = regexReplaceAll $term . "${1}" | mulf $factor | addf $total }}
{{- end }}
{{- if $valid }}{{ $total }}{{ end }}
{{- end }}
