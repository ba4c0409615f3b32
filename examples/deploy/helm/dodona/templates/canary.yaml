{{- $namespaces := include "dodona.canaryNamespaces" . | splitList " " | compact }}
{{- $joined := include "dodona.joined" . | splitList " " | compact }}
{{- $remove := include "dodona.removeRolledBack" . }}
{{- range $joined }}
---
# Owns the proxies' EndpointSlices, so that Kubernetes deletes them with it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: dodona-join-{{ . }}
  namespace: {{ quote (get $.Values.services .).namespace }}
  labels: {{- include "dodona.labels" (list $ "controller") | nindent 4 }}
{{- end }}
{{- range $namespace := $namespaces }}
---
# The controller records here which ReplicaSets are stable. Upgrades keep its entries.
apiVersion: v1
kind: ConfigMap
metadata:
  name: dodona-stable
  namespace: {{ quote . }}
  labels: {{- include "dodona.labels" (list $ "controller") | nindent 4 }}
---
{{ include "dodona.role" (list $ "controller" . dict) }}
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [dodona-stable], verbs: [list, watch, patch]}
  - {apiGroups: [""], resources: [pods/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [apps], resources: [deployments, replicasets], verbs: [list, watch]}
  - {apiGroups: [apps], resources: [deployments/status, replicasets/scale], verbs: [patch]}
  {{- if $remove }}
  - {apiGroups: [""], resources: [pods], verbs: [delete]}
  {{- end }}
  {{- $owners := list }}
  {{- range $joined }}
  {{- if eq (get $.Values.services .).namespace $namespace }}{{ $owners = append $owners (print "dodona-join-" .) }}{{ end }}
  {{- end }}
  {{- with $owners }}
  - {apiGroups: [""], resources: [configmaps], resourceNames: {{ toJson . }}, verbs: [get]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [create, delete]}
  {{- end }}
{{- end }}

{{- with $version := and $namespaces (include "dodona.policyVersion" .) }}
{{- $name := print (include "dodona.name" $) "-stable-pods." $.Release.Namespace }}
---
# Removes the readiness gate from new stable pods, so that they do not need the controller.
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "dodona.labels" (list $ "controller") | nindent 4 }}
spec:
  failurePolicy: Ignore # the controller then opens the gate
  reinvocationPolicy: Never
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
  matchConditions:
    - name: gated
      expression: object.spec.?readinessGates.orValue([]).exists(g, g.conditionType == "dodona/promoted")
    - name: stable
      expression: >-
        object.metadata.?ownerReferences.orValue([]).exists(o,
        o.kind == "ReplicaSet" && params.?data[?o.name].orValue("") == "stable")
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          [JSONPatch{op: "remove", path: "/spec/readinessGates/" +
          string(object.spec.readinessGates.map(g, g.conditionType).indexOf("dodona/promoted"))}]
---
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "dodona.labels" (list $ "controller") | nindent 4 }}
spec:
  policyName: {{ $name }}
  paramRef: {name: dodona-stable, parameterNotFoundAction: Allow}
  matchResources:
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson $namespaces }}}
{{- $name = print (include "dodona.name" $) "-keep-watch." $.Release.Namespace }}
---
# Once no binding uses ConfigMaps, an API server stops watching them for policies until it
# restarts, and a reinstalled policy has no effect. This pair changes nothing and outlives the
# release, so that one binding remains. See https://github.com/kubernetes/kubernetes/issues/130887.
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules:
      - {apiGroups: [dodona.invalid], apiVersions: [v1], resources: [none], operations: [CREATE]}
  mutations:
    - {patchType: JSONPatch, jsonPatch: {expression: '[JSONPatch{op: "test", path: "/kind", value: "None"}]'}}
---
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  policyName: {{ $name }}
  paramRef: {name: dodona-stable, parameterNotFoundAction: Allow}
{{- end }}
