{{- if .Values.controller.enabled }}
{{- $this := list . "controller" }}
{{- $canary := include "dodona.canary" . }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "dodona.metadata" $this | nindent 2 }}
spec:
  {{- if $canary }}
  replicas: 2
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- else }}
  replicas: 1
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{- include "dodona.labels" $this | nindent 6 }}
  template:
    {{- include "dodona.pod" $this | nindent 4 }}
      {{- if and $canary (not (hasKey .Values.controller "topologySpreadConstraints")) }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{- include "dodona.labels" $this | nindent 14 }}
      {{- end }}
      containers:
        - name: controller
          ports:
            - {name: metrics, containerPort: 7610}
          {{- include "dodona.probes" . | nindent 10 }}
          command: [dona-kube]
          args:
            {{- include "dodona.enrollmentArgs" . | nindent 12 }}
            - --listen=:7610
            {{- if $canary }}
            - --canary
            {{- end }}
            {{- if include "dodona.removeRolledBack" . }}
            - --remove-rolled-back
            {{- end }}
            {{- with include "dodona.joined" . | splitList " " | compact }}
            - --proxy-pods={{ $.Release.Namespace }}/app.kubernetes.io/name=dodona,app.kubernetes.io/instance={{ $.Release.Name }},app.kubernetes.io/component=proxy
            {{- range . }}
            - --join={{ (get $.Values.services .).namespace }}/{{ . }}
            {{- end }}
            {{- end }}
            - {{ print "--variant-label=" .Values.controller.variantLabel | quote }}
            {{- range $service, $_ := .Values.services }}
            - --bind={{ .namespace }}/{{ $service }}
            {{- end }}
          {{- include "dodona.container" $this | trimPrefix "\n" | nindent 10 }}
            - {name: enrollment, mountPath: /etc/dona/enrollment, readOnly: true}
      volumes:
        {{- include "dodona.volumes" $this | nindent 8 }}
{{- if $canary }}
---
{{ include "dodona.disruptionBudget" $this }}
{{- end }}
{{- end }}
