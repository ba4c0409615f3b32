{{- if .Values.controller.enabled }}
{{- $this := list . "controller" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "dodona.labels" $this | nindent 6 }}
  template:
    {{- include "dodona.pod" $this | nindent 4 }}
      containers:
        - name: controller
          ports:
            - {name: metrics, containerPort: 7610}
          {{- include "dodona.probes" . | nindent 10 }}
          command: [dona-kube]
          args:
            {{- include "dodona.enrollmentArgs" . | nindent 12 }}
            - --listen=:7610
            - {{ print "--variant-label=" .Values.controller.variantLabel | quote }}
            {{- range $service, $_ := .Values.services }}
            - --bind={{ .namespace }}/{{ $service }}
            {{- end }}
          {{- include "dodona.container" $this | trimPrefix "\n" | nindent 10 }}
            - {name: enrollment, mountPath: /etc/dona/enrollment, readOnly: true}
      volumes:
        {{- include "dodona.volumes" $this | nindent 8 }}
{{- end }}
