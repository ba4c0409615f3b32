{{- $name := include "dodona.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $keys := .Values.keys }}
{{- $generated := dict }}
{{- $chains := list }}

{{- if not $keys.caSecret }}
{{- $data := (lookup "v1" "Secret" $namespace (print $name "-ca")).data }}
{{- if not $data }}
{{- $ca := genCAWithKey "Dodona CA" 3650 (genPrivateKey "ecdsa") }}
{{- $data = dict "tls.crt" (b64enc $ca.Cert) "tls.key" (b64enc $ca.Key) }}
{{- end }}
{{- $_ := set $generated "ca" $data }}
{{- $chains = list (get $data "tls.crt") }}
{{- end }}

{{- if not $keys.attestationSecret }}
{{- $data := (lookup "v1" "Secret" $namespace (print $name "-attestation")).data }}
{{- $_ := set $generated "attestation" ($data | default (dict "attestation.key" (genPrivateKey "ed25519" | b64enc))) }}
{{- end }}

{{- range $component, $data := $generated }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "dodona.metadata" (list $ $component) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
# Rendering without access to the cluster generates new keys, which must not replace these.
immutable: true
data: {{- toYaml $data | nindent 2 }}
{{- end }}

{{- $bundle := $keys.bundle | default "" }}
{{- if contains "PRIVATE KEY" $bundle }}
{{- fail "keys.bundle is public and must contain only certificates" }}
{{- else if not $bundle }}
{{- range compact (list $keys.caSecret $keys.nextCASecret) }}
{{- $problem := printf "cannot read tls.crt in Secret %s/%s; create it first, or set keys.bundle" $namespace . }}
{{- $chains = append $chains (lookup "v1" "Secret" $namespace . | dig "data" "tls.crt" "" | required $problem) }}
{{- end }}
{{- range $chains }}
{{- $root := regexFindAll "-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----" (b64dec .) -1 | last }}
{{- $bundle = print $bundle (required "tls.crt of a CA Secret contains no PEM certificate" $root) "\n" }}
{{- end }}
{{- end }}

{{- $namespaces := list $namespace }}
{{- range concat (.Values.services | default dict | values) (.Values.extraAccounts | default list) }}
{{- $namespaces = append $namespaces .namespace }}
{{- end }}
{{- range uniq $namespaces | sortAlpha }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bundle
  namespace: {{ quote . }}
  labels: {{- include "dodona.labels" (list $ "bundle") | nindent 4 }}
data:
  bundle.pem: {{ toJson $bundle }}
{{- end }}
