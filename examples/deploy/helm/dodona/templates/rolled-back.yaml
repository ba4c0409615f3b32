{{- $namespaces := include "dodona.canaryNamespaces" . | splitList " " | compact }}
{{- if and $namespaces (include "dodona.removeRolledBack" .) }}
{{- $name := print (include "dodona.name" .) "-rolled-back." .Release.Namespace }}
# Keeps a ReplicaSet from replacing the rolled-back pods that the controller deletes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "dodona.labels" (list . "controller") | nindent 4 }}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
  validations:
    - message: Dodona rolled back this version; see the Events of its Deployment
      expression: >-
        !object.metadata.?ownerReferences.orValue([]).exists(o,
        o.kind == "ReplicaSet" && params.?data[?o.name].orValue("").startsWith("rejected: "))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "dodona.labels" (list . "controller") | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  paramRef: {name: dodona-stable, parameterNotFoundAction: Allow}
  matchResources:
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson $namespaces }}}
{{- $name = print (include "dodona.name" .) "-keep-watch." .Release.Namespace }}
---
# This pair changes nothing and outlives the release, for the reason given in canary.yaml.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules:
      - {apiGroups: [dodona.invalid], apiVersions: [v1], resources: [none], operations: [CREATE]}
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  paramRef: {name: dodona-stable, parameterNotFoundAction: Allow}
{{- end }}
