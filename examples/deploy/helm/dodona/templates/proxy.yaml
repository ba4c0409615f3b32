{{- if .Values.proxy.enabled }}
{{- $this := list . "proxy" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.proxy.replicas }}
  selector:
    matchLabels: {{- include "dodona.labels" $this | nindent 6 }}
  template:
    {{- include "dodona.pod" $this | nindent 4 }}
      containers:
        - name: proxy
          ports:
            - {name: proxy, containerPort: 8080}
            - {name: metrics, containerPort: 9100}
          {{- include "dodona.probes" . | nindent 10 }}
          command: [dona, proxy]
          args:
            - --host={{ include "dodona.address" . }}:7600
            - --listen=0.0.0.0:8080
            - --metrics-listen=0.0.0.0:9100
            {{- /* The default cache is in the home directory, which is read-only here. */}}
            - --cache-dir=/tmp/cache
            - --shutdown-delay=5s
            - --timeout=1m
            {{- range .Values.proxy.trustedProxies }}
            - {{ print "--trusted-proxy=" . | quote }}
            {{- end }}
            {{- range $i, $service := include "dodona.joined" . | splitList " " | compact }}
            - --join={{ $service }}=0.0.0.0:{{ add 8100 $i }}
            {{- end }}
          {{- include "dodona.container" $this | trimPrefix "\n" | nindent 10 }}
      volumes:
        {{- include "dodona.volumes" $this | nindent 8 }}
{{- end }}
