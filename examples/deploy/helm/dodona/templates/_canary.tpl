{{/* Is empty unless the controller runs canaries. Values reused from an older chart lack the section. */}}
{{- define "dodona.canary" -}}
{{- if and .Values.controller.enabled (.Values.controller.canary).enabled }}true{{ end -}}
{{- end }}

{{/* The space-separated namespaces in which the controller runs canaries. */}}
{{- define "dodona.canaryNamespaces" -}}
{{- if include "dodona.canary" . }}
{{- $namespaces := list }}
{{- range .Values.services }}{{ $namespaces = append $namespaces .namespace }}{{ end }}
{{- uniq $namespaces | sortAlpha | join " " }}
{{- end }}
{{- end }}

{{/* The API version of the admission policy. It is empty if the policy is not installed. */}}
{{- define "dodona.policyVersion" -}}
{{- if and (include "dodona.canary" .) (dig "admissionPolicy" true .Values.controller.canary) }}
{{- if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" }}v1
{{- else if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1beta1/MutatingAdmissionPolicy" }}v1beta1
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ COMPONENT NAMESPACE ANNOTATIONS). Binds a Role to the component's account, and ends in its rules. */}}
{{- define "dodona.role" -}}
{{- $root := first . }}
{{- $account := print (include "dodona.name" $root) "-" (index . 1) }}
{{- $name := print $account ":" $root.Release.Namespace }}
{{- $labels := include "dodona.labels" (slice . 0 2) | fromYaml }}
{{- $metadata := dict "name" $name "namespace" (index . 2) "labels" $labels "annotations" (last .) | toYaml -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote $root.Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
{{- end }}
