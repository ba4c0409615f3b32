{{- with .Values.monitoring }}
{{- if .enabled }}
{{- $hosts := list $ "host" }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "dodona.name" $ }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- merge (dict) (.labels | default dict) (include "dodona.labels" $hosts | fromYaml) | toYaml | nindent 4 }}
spec:
  # The alerts expect the job to be named dodona.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "dodona.labels" $hosts | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      tlsConfig:
        serverName: {{ include "dodona.address" $ }}
        ca: {configMap: {name: {{ include "dodona.name" $ }}-bundle, key: bundle.pem}}
      authorization:
        credentials: {name: {{ required "monitoring.tokenSecret must name a Secret with a viewer token" .tokenSecret | quote }}, key: token}
      # The label "service" must name Dodona's service, not the Kubernetes Service.
      honorLabels: true
      relabelings:
        - {action: labeldrop, regex: service}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "dodona.name" $ }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- merge (dict) (.labels | default dict) (include "dodona.labels" (list $ "monitoring") | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- omit (include "dodona.labels" $hosts | fromYaml) "app.kubernetes.io/component" | toYaml | nindent 6 }}
  podMetricsEndpoints:
    - {port: metrics, honorLabels: true}
{{- end }}
{{- end }}
