{{- if include "cairn.hasBrokerFiles" . }}
{{- $name := include "cairn.name" . }}
{{- $external := .Values.external }}
{{- $isNodePort := eq $external.type "NodePort" }}
# The settings that differ between brokers. Each pod reads the file that has its name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-brokers
  labels: {{- include "cairn.labels" . | nindent 4 }}
data:
  {{- range $id := until (int .Values.replicas) }}
  {{ $name }}-{{ $id }}.toml: |
    {{- with $.Values.placement.racks }}
    rack = {{ index . $id | quote }}
    {{- end }}
    {{- if $external.enabled }}
    {{- $host := replace "{id}" (toString $id) $external.host }}
    listeners = [
      "kafka://:19092?name=external&advertise={{ $host }}:{{ $isNodePort | ternary (add $external.firstNodePorts.kafka $id) 9092 }}",
      "grpc://:19095?name=external&advertise={{ $host }}:{{ $isNodePort | ternary (add $external.firstNodePorts.grpc $id) 9095 }}",
    ]
    {{- end }}
  {{- end }}
{{- end }}
