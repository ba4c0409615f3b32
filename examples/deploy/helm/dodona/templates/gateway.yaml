{{- if .Values.gateway.enabled }}
{{- $this := list . "gateway" }}
{{- if not (or .Values.gateway.config.clients .Values.gateway.config.anybody) }}
{{- fail "set gateway.config.clients, or gateway.config.anybody=true to let every pod use the proxies" }}
{{- end }}
{{- $config := dict "gateway" .Values.gateway.config | toYaml }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
data:
  gateway.yaml: | {{- $config | nindent 4 }}
---
# The pod's name is its worker ID, which must be stable.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  serviceName: {{ include "dodona.name" . }}-gateway
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "dodona.labels" $this | nindent 6 }}
  template:
    {{- include "dodona.pod" (append $this $config) | nindent 4 }}
      containers:
        - name: gateway
          ports:
            - {name: proxy, containerPort: 3128}
            - {name: metrics, containerPort: 9101}
          {{- include "dodona.probes" . | nindent 10 }}
          command: [proxy-gateway]
          args:
            - -control-plane={{ include "dodona.address" . }}:7600
            - -config=/etc/dona/config/gateway.yaml
            - -listen=0.0.0.0:3128
            - -admin-listen=0.0.0.0:9101
          {{- include "dodona.container" $this | trimPrefix "\n" | nindent 10 }}
            - {name: config, mountPath: /etc/dona/config, readOnly: true}
      volumes:
        {{- include "dodona.volumes" $this | nindent 8 }}
        - {name: config, configMap: {name: {{ include "dodona.name" . }}-gateway}}
{{- end }}
