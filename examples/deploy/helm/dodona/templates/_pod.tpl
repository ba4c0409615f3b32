{{/* The parts that all pods share. Each takes (list $ COMPONENT). */}}

{{/* A pod template up to its containers. A third element is the configuration file, whose
changes restart the pods. */}}
{{- define "dodona.pod" -}}
{{- $root := first . }}
{{- $component := index . 1 }}
{{- $values := get $root.Values $component }}
{{- $labels := include "dodona.labels" (list $root $component) | fromYaml }}
{{- $annotations := deepCopy ($values.podAnnotations | default dict) }}
{{- if eq (len .) 3 }}
{{- $_ := set $annotations "checksum/config" (last . | sha256sum) }}
{{- end -}}
metadata:
  labels: {{- merge (deepCopy $labels) ($values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{- toYaml $annotations | nindent 4 }}
spec:
  serviceAccountName: {{ include "dodona.name" $root }}-{{ $component }}
  automountServiceAccountToken: {{ has $component (list "host" "controller" "ungate") }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds | default 45 }}
  securityContext: {{- toYaml $root.Values.podSecurityContext | nindent 4 }}
  {{- with $root.Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with pick $values "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- with include "dodona.initContainers" (list $root $component) }}
  initContainers: {{- trim . | nindent 4 }}
  {{- end }}
{{- end }}

{{- define "dodona.containerDefaults" -}}
image: {{ include "dodona.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{/* Is empty unless the component runs plugins from init containers. */}}
{{- define "dodona.pluginDir" -}}
{{- if and (first .).Values.plugins.initContainers (has (last .) (list "host" "checker")) -}}
/var/lib/dona-plugins/installed
{{- end -}}
{{- end }}

{{- define "dodona.initContainers" -}}
{{- $root := first . }}
{{- $defaults := include "dodona.containerDefaults" $root }}
{{- with $dir := include "dodona.pluginDir" . }}
{{- range $root.Values.plugins.initContainers }}
{{- $c := mergeOverwrite (fromYaml $defaults) . }}
{{- $_ := set $c "env" (prepend (.env | default list) (dict "name" "DONA_PLUGIN_DIR" "value" $dir)) }}
{{- $mounts := list (dict "name" "plugins" "mountPath" (dir $dir)) (dict "name" "tmp" "mountPath" "/tmp") }}
{{- $_ := set $c "volumeMounts" (concat $mounts (.volumeMounts | default list)) }}
{{ list $c | toYaml }}
{{- end }}
{{- end }}
{{- range (get $root.Values (last .)).initContainers }}
{{ mergeOverwrite (fromYaml $defaults) . | list | toYaml }}
{{- end }}
{{- if include "dodona.hasAgent" . }}
- name: agent
  restartPolicy: Always
  {{- $defaults | nindent 2 }}
  command: [dona, svid, agent]
  args:
    {{- include "dodona.enrollmentArgs" $root | nindent 4 }}
    - --socket=/run/dodona/agent/api.sock
    - --timeout=5m
  resources: {{- toYaml $root.Values.agent.resources | nindent 4 }}
  volumeMounts:
    - {name: enrollment, mountPath: /etc/dona/enrollment, readOnly: true}
    - {name: agent, mountPath: /run/dodona}
{{- end }}
{{- end }}

{{- define "dodona.hasAgent" -}}
{{- if has (last .) (list "proxy" "gateway" "checker") }}true{{ end -}}
{{- end }}

{{- define "dodona.enrollmentArgs" -}}
- --host={{ include "dodona.address" . }}:7600
- --bootstrap={{ include "dodona.address" . }}:7601
- --ca-file=/etc/dona/enrollment/bundle.pem
- --token-file=/etc/dona/enrollment/token
{{- end }}

{{/* The rest of the main container. It continues args and ends in volumeMounts. */}}
{{- define "dodona.container" -}}
{{- $values := get (first .).Values (last .) }}
{{- range $values.args }}
  - {{ toJson . }}
{{- end }}
{{ include "dodona.containerDefaults" (first .) }}
resources: {{- toYaml $values.resources | nindent 2 }}
env:
  {{- if include "dodona.hasAgent" . }}
  - {name: SPIFFE_ENDPOINT_SOCKET, value: "unix:///run/dodona/agent/api.sock"}
  {{- end }}
  {{- if eq (last .) "proxy" }}
  - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- end }}
  {{- range $values.env }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - {name: tmp, mountPath: /tmp}
  {{- if include "dodona.hasAgent" . }}
  - {name: agent, mountPath: /run/dodona}
  {{- end }}
  {{- with include "dodona.pluginDir" . }}
  - {name: plugins, mountPath: {{ dir . }}, readOnly: true}
  {{- end }}
  {{- range $i, $secret := $values.secrets }}
  - {name: secret-{{ $i }}, mountPath: {{ print "/etc/dona/secrets/" $secret | quote }}, readOnly: true}
  {{- end }}
  {{- range $values.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "dodona.volumes" -}}
{{- $values := get (first .).Values (last .) -}}
- {name: tmp, emptyDir: {}}
{{- if ne (last .) "host" }}
- name: enrollment
  projected:
    sources:
      - serviceAccountToken: {audience: dodona, path: token, expirationSeconds: 3600}
      - configMap: {name: {{ include "dodona.name" (first .) }}-bundle}
{{- end }}
{{- if include "dodona.hasAgent" . }}
- {name: agent, emptyDir: {medium: Memory}}
{{- end }}
{{- if include "dodona.pluginDir" . }}
- {name: plugins, emptyDir: {}}
{{- end }}
{{- range $i, $secret := $values.secrets }}
- {name: secret-{{ $i }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
{{- end }}
{{- range $values.volumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Probes of a plaintext port named metrics. Takes no argument. */}}
{{- define "dodona.probes" -}}
startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, failureThreshold: 150}
livenessProbe: {httpGet: {path: /healthz, port: metrics}, timeoutSeconds: 5}
readinessProbe: {httpGet: {path: /readyz, port: metrics}, timeoutSeconds: 5, periodSeconds: 5}
{{- end }}

{{- define "dodona.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "dodona.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "dodona.labels" . | nindent 6 }}
{{- end }}
