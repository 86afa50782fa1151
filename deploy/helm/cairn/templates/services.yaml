{{- $name := include "cairn.name" . }}
# Clients connect here first, and then to the brokers' own names.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  {{- include "cairn.ipFamilies" $ }}
  selector: {{- include "cairn.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9095, targetPort: grpc}
    - {name: http, port: 9644, targetPort: http}
---
# Gives each broker its name. Brokers and clients must reach a broker that is still catching up.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-brokers
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  {{- include "cairn.ipFamilies" $ }}
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "cairn.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9095, targetPort: grpc}
    - {name: internal, port: 9096, targetPort: internal}
    - {name: http, port: 9644, targetPort: http}
{{- $external := .Values.external }}
{{- $isNodePort := eq $external.type "NodePort" }}
{{- range $id := until ($external.enabled | ternary (int .Values.replicas) 0) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $id }}-external
  labels: {{- include "cairn.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ replace "{id}" (toString $id) $value | quote }}
    {{- end }}
  {{- end }}
spec:
  {{- include "cairn.ipFamilies" $ }}
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  {{- if and $external.loadBalancerSourceRanges (not $isNodePort) }}
  loadBalancerSourceRanges: {{ toJson $external.loadBalancerSourceRanges }}
  {{- end }}
  selector:
    {{- include "cairn.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
  ports:
    {{- range $protocol, $port := dict "kafka" 9092 "grpc" 9095 }}
    - name: {{ $protocol }}
      port: {{ $port }}
      targetPort: {{ $protocol }}-external
      {{- if $isNodePort }}
      nodePort: {{ add (get $external.firstNodePorts $protocol) $id }}
      {{- end }}
    {{- end }}
{{- end }}
