{{- $ports := dict
  "host" (dict "grpc" 7600 "bootstrap" 7601 "https" 7602)
  "proxy" (dict "proxy" 8080)
  "gateway" (dict "proxy" 3128) }}
{{- range $component, $ports := $ports }}
{{- $this := list $ $component }}
{{- $values := get $.Values $component }}
{{- if or (eq $component "host") $values.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dodona.name" $ }}{{ if ne $component "host" }}-{{ $component }}{{ end }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "dodona.labels" $this | nindent 4 }}
  annotations: {{- toYaml $values.service.annotations | nindent 4 }}
spec:
  type: {{ $values.service.type }}
  {{- if eq $component "gateway" }}
  # Each gateway has its own sticky sessions.
  sessionAffinity: {{ if $values.config.sessions }}ClientIP{{ else }}None{{ end }}
  {{- end }}
  selector: {{- include "dodona.labels" $this | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
{{- if gt (int $values.replicas) 1 }}
---
{{ include "dodona.disruptionBudget" $this }}
{{- end }}
{{- end }}
{{- end }}
---
# Gives each host a DNS name.
apiVersion: v1
kind: Service
metadata: {{- include "dodona.metadata" (list . "host") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "dodona.labels" (list . "host") | nindent 4 }}
  ports:
    - {name: grpc, port: 7600, targetPort: grpc}
