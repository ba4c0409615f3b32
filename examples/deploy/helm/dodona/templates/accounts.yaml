{{- $name := include "dodona.name" . }}
{{- $identities := dict
  "operator" "admin/kubernetes"
  "controller" "controller/kubernetes"
  "proxy" (print "svc/" .Values.proxy.caller)
  "gateway" (print .Values.environment "/worker/{pod}")
  "checker" (print .Values.environment "/checker/{pod}") }}
{{- $accounts := list }}
{{- range $component := list "host" "operator" "controller" "proxy" "gateway" "checker" }}
{{- if or (has . (list "host" "operator")) (get $.Values .).enabled }}
{{- with get $identities . }}
{{- $account := dict "namespace" $.Release.Namespace "service_account" (print $name "-" $component) "identity" . }}
{{- $accounts = append $accounts (set $account "allow_unbound" (eq $component "operator")) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dodona.metadata" (list $ .) | nindent 2 }}
{{- end }}
{{- end }}

{{- range $service, $_ := .Values.services }}
{{- if .serviceAccount }}
{{- $accounts = append $accounts (dict "namespace" .namespace "service_account" .serviceAccount "identity" (print "svc/" $service)) }}
{{- end }}
{{- end }}
{{- $accounts = concat $accounts (.Values.extraAccounts | default list) }}
{{- $seen := dict }}
{{- range $accounts }}
{{- $key := print .namespace "/" .service_account }}
{{- if and .allow_unbound (contains "{pod}" .identity) }}
{{- fail (printf "service account %s cannot combine allow_unbound with {pod}" $key) }}
{{- else if hasKey $seen $key }}
{{- fail (printf "service account %s can have only one identity, got %s and %s" $key (get $seen $key) .identity) }}
{{- end }}
{{- $_ := set $seen $key .identity }}
{{- end }}
---
# Hosts reload this file without a restart.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dodona.metadata" (list . "accounts") | nindent 2 }}
data:
  accounts.yaml: | {{- dict "accounts" $accounts | toYaml | nindent 4 }}
