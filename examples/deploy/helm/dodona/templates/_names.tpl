{{/* Templates with a component take (list $ COMPONENT). */}}

{{/* The prefix of all object names. A StatefulSet's name may have 52 characters. */}}
{{- define "dodona.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-dodona") (contains "dodona" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,43}$" $name) -}}
{{- fail (printf "%q must start with a letter and have at most 44 letters, digits and dashes; choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "dodona.address" -}}
{{ include "dodona.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "dodona.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | replace "+" "_" }}
{{- end }}

{{- define "dodona.labels" -}}
app.kubernetes.io/name: dodona
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "dodona.metadata" -}}
name: {{ include "dodona.name" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "dodona.labels" . | nindent 2 }}
{{- end }}
