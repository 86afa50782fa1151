{{- if dig "restartGuard" .Values.scaleDownGuard .Values.upgrade }}
{{- $policy := printf "%s.%s.restart" (include "cairn.name" .) .Release.Namespace }}
# During an update, the StatefulSet controller ignores the disruption budget and the pods that it has not replaced yet.
# This rejects the deletion of a ready broker while another one is not ready. The controller retries.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  # The API server evaluates the policy once for each broker's pod, which is `params`.
  paramKind: {apiVersion: v1, kind: Pod}
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
    objectSelector:
      matchLabels: {{- include "cairn.selector" . | nindent 8 }}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [pods]
  variables:
    - name: conditions
      expression: oldObject.?status.?conditions.orValue([]).filter(c, c.status == 'True').map(c, c.type)
    - name: stopsReadyBroker
      expression: "'Ready' in variables.conditions && !has(oldObject.metadata.deletionTimestamp)"
    # `kubectl delete --now`, a preemption or a node's taint, and the deletion of the namespace.
    - name: isForced
      expression: >-
        (has(request.options.gracePeriodSeconds) && request.options.gracePeriodSeconds == 1) ||
        'DisruptionTarget' in variables.conditions ||
        has(namespaceObject.metadata.deletionTimestamp)
  validations:
    - expression: >-
        !variables.stopsReadyBroker || variables.isForced || params.metadata.name == oldObject.metadata.name ||
        params.?status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
      messageExpression: >-
        'a second broker must not stop: wait until ' + string(params.metadata.name) + ' is ready, or override with kubectl delete pod --now'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  paramRef:
    namespace: {{ .Release.Namespace | quote }}
    selector:
      matchLabels: {{- include "cairn.selector" . | nindent 8 }}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
{{- end }}
