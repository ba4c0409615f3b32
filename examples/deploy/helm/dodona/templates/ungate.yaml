{{- /*
Without the controller, a pod with the readiness gate never becomes ready. These hooks remove
the gate from Deployments before an uninstall, and before an upgrade that ends canaries in
their namespace. lookup finds nothing in helm template, whose output therefore has no hook:
kubectl apply would run it immediately.
*/}}
{{- $name := include "dodona.name" . }}
{{- $namespaces := include "dodona.canaryNamespaces" . | splitList " " }}
{{- $bindings := dict "pre-delete" list "pre-upgrade" list }}
{{- if include "dodona.canary" . }}
{{- range $service, $_ := .Values.services }}
{{- if lookup "v1" "Namespace" "" .namespace }}
{{- $_ := set $bindings "pre-delete" (append (get $bindings "pre-delete") (print .namespace "/" $service)) }}
{{- end }}
{{- end }}
{{- end }}
{{- range lookup "apps/v1" "Deployment" .Release.Namespace (print $name "-controller") | dig "spec" "template" "spec" "containers" list }}
{{- range ternary .args list (has "--canary" .args) }}
{{- $binding := trimPrefix "--bind=" . }}
{{- if and (ne $binding .) (not (has (dir $binding) $namespaces)) (lookup "v1" "Namespace" "" (dir $binding)) }}
{{- $_ := set $bindings "pre-upgrade" (append (get $bindings "pre-upgrade") $binding) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The Job is a component of its own, with the controller's pod settings. */}}
{{- $values := set (deepCopy .Values) "ungate" (omit .Values.controller "initContainers" "topologySpreadConstraints") }}
{{- $this := list (dict "Values" $values "Release" .Release "Chart" .Chart) "ungate" }}
{{- range $event, $bindings := $bindings }}
{{- if $bindings }}
{{- $hook := dict "helm.sh/hook" $event "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $affected := dict }}
{{- range $bindings }}{{ $_ := set $affected (dir .) true }}{{ end }}
{{- range $namespace, $_ := $affected }}
---
{{ include "dodona.role" (list $ "ungate" $namespace $hook) }}
  - {apiGroups: [apps], resources: [deployments], verbs: [list, patch]}
  - {apiGroups: [apps], resources: [replicasets], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [dodona-stable], verbs: [get]}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "dodona.metadata" $this | nindent 2 }}
  annotations: {{ toJson $hook }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dodona.metadata" $this | nindent 2 }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "1") $hook | toJson }}
spec:
  backoffLimit: 2
  template:
    {{- include "dodona.pod" $this | nindent 4 }}
      restartPolicy: Never
      containers:
        - name: ungate
          {{- include "dodona.containerDefaults" $ | nindent 10 }}
          resources: {{- toYaml $.Values.controller.resources | nindent 12 }}
          command: [dona-kube, ungate]
          args:
            {{- range $bindings }}
            - --bind={{ . }}
            {{- end }}
{{- end }}
{{- end }}
