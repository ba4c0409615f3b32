{{/* The host's configuration file, before host.config is merged into it. */}}
{{- define "dodona.hostConfig" -}}
{{- $address := include "dodona.address" . -}}
trust_domain: {{ quote .Values.trustDomain }}
# The root of a volume may be accessible to other users.
data_dir: /var/lib/dona/data
grpc: {listen: "0.0.0.0:7600"}
bootstrap: {listen: "0.0.0.0:7601", reach: tls}
http: {listen: "0.0.0.0:7602"}
identity:
  sans: {{ concat (list $address (print $address "." .Values.clusterDomain)) (.Values.host.sans | default list) | toJson }}
  ca_cert: /etc/dona/ca/tls.crt
  ca_key: /etc/dona/ca/tls.key
  {{- if .Values.keys.nextCASecret }}
  next_ca_cert: /etc/dona/next-ca/tls.crt
  next_ca_key: /etc/dona/next-ca/tls.key
  {{- end }}
audit: {key_file: /etc/dona/attestation/attestation.key}
kubernetes: {accounts_file: /etc/dona/accounts/accounts.yaml}
{{- with include "dodona.pluginDir" (list . "host") }}
plugins: {dir: {{ . }}}
{{- end }}
{{- with .Values.redis | default (dict "url" "") }}
{{- if regexMatch "://[^@]*:.*@" (.url | default "") }}
{{- fail "redis.url must not contain a password; set redis.passwordSecret" }}
{{- else if .url }}
store:
  url: {{ quote .url }}
  redis:
    replicas: {{ .replicas | default 0 }}
    {{- if .passwordSecret }}
    password_file: {{ print "/etc/dona/redis/" .passwordKey | quote }}
    {{- end }}
{{- else if gt (int $.Values.host.replicas) 1 }}
{{- fail "host.replicas above 1 requires redis.url, because hosts cannot share the embedded store" }}
{{- end }}
{{- end }}
{{- end }}
