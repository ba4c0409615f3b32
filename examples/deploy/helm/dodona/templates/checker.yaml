{{- if .Values.checker.enabled }}
{{- $this := list . "checker" }}
{{- $config := toYaml .Values.checker.config }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
data:
  checker.yaml: | {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.checker.replicas }}
  serviceName: {{ include "dodona.name" . }}-checker
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "dodona.labels" $this | nindent 6 }}
  template:
    {{- include "dodona.pod" (append $this $config) | nindent 4 }}
      containers:
        - name: checker
          ports:
            - {name: metrics, containerPort: 9102}
          {{- include "dodona.probes" . | nindent 10 }}
          command: [proxy-checker]
          args:
            - -control-plane={{ include "dodona.address" . }}:7600
            - -config=/etc/dona/config/checker.yaml
            - -admin-listen=0.0.0.0:9102
            - -auto-identity
            {{- with include "dodona.pluginDir" $this }}
            - -plugin-dir={{ . }}
            {{- end }}
          {{- include "dodona.container" $this | trimPrefix "\n" | nindent 10 }}
            - {name: config, mountPath: /etc/dona/config, readOnly: true}
      volumes:
        {{- include "dodona.volumes" $this | nindent 8 }}
        - {name: config, configMap: {name: {{ include "dodona.name" . }}-checker}}
{{- end }}
