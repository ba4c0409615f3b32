{{/* Is empty unless the controller runs canaries. With --reuse-values, the section may be absent. */}}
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

{{/* The space-separated services whose Services the proxies join. */}}
{{- define "dodona.joined" -}}
{{- if include "dodona.canary" . }}
{{- range $service, $_ := .Values.services }}
{{- if .join }}
{{- if not $.Values.proxy.enabled }}{{ fail (print "services." $service ".join requires proxy.enabled") }}{{ end }}
{{- print $service " " }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Is empty unless the pods of rolled-back canaries are removed. An upgrade keeps the earlier choice. */}}
{{- define "dodona.removeRolledBack" -}}
{{- if and (include "dodona.canary" .) (.Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") }}
{{- /* In helm template, lookup finds nothing, so every installation would look new. */}}
{{- $connected := false }}
{{- range .Values.services }}{{ $connected = or $connected (lookup "v1" "Namespace" "" .namespace) }}{{ end }}
{{- $default := and $connected (dig "admissionPolicy" true .Values.controller.canary) }}
{{- range lookup "apps/v1" "Deployment" .Release.Namespace (print (include "dodona.name" .) "-controller") | dig "spec" "template" "spec" "containers" list }}
{{- if and (has "--canary" .args) (not (has "--remove-rolled-back" .args)) }}{{ $default = false }}{{ end }}
{{- end }}
{{- if dig "removeRolledBack" $default .Values.controller.canary }}true{{ end }}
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
