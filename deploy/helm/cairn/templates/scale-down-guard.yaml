{{- if .Values.scaleDownGuard }}
{{- $name := include "cairn.name" . }}
{{- $policy := printf "%s.%s.scale-down" $name .Release.Namespace }}
# Only `helm upgrade` decommissions brokers before their pods are deleted. This rejects other ways to scale down.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ $name }}]
  validations:
    # Scaling to zero stops the whole cluster, and so leaves no replica behind.
    - expression: >-
        object.spec.?replicas.orValue(0) == 0 ||
        object.spec.replicas >= oldObject.spec.?replicas.orValue(0) ||
        (has(oldObject.metadata.generation) &&
         object.metadata.?annotations[?'cairn/decommissioned-at-generation'].orValue('') == string(oldObject.metadata.generation))
      message: "brokers must be decommissioned before their pods are deleted: scale down with helm upgrade --set replicas=N"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
