{{/*
A hook that runs `cairn` commands in order, as the administrator. The image has no shell, so each command is a container.
Takes root, name, hook, retries, and steps. A step has args, and may have env and a secret to mount at /etc/cairn/user.
An optional configMap is mounted at /etc/cairn/apply.
*/}}
{{- define "cairn.job" -}}
{{- $root := .root }}
{{- $adminSecret := $root.Values.security.adminSecret }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "cairn.name" $root }}-{{ .name }}
  labels: {{- include "cairn.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ .retries }}
  template:
    metadata:
      {{- $labels := set (include "cairn.labels" $root | fromYaml) "app.kubernetes.io/component" "job" }}
      labels: {{- merge $labels (($root.Values.jobs).podLabels | default dict) | toYaml | nindent 8 }}
      {{- with ($root.Values.jobs).podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "cairn.pod" $root | nindent 6 }}
      restartPolicy: Never
      {{- range $index, $step := .steps }}
      {{- if eq (add1 $index) (len $.steps) }}
      containers:
      {{- else if eq $index 0 }}
      initContainers:
      {{- end }}
        - name: step-{{ $index }}
          {{- include "cairn.container" $root | nindent 10 }}
          command: [cairn]
          args: {{ toJson $step.args }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: CAIRN_BROKER, value: {{ include "cairn.bootstrap" $root }}}
            {{- range $name, $value := $step.env }}
            - {name: {{ $name }}, value: {{ quote $value }}}
            {{- end }}
            {{- if $adminSecret }}
            - {name: CAIRN_CA_FILE, value: /etc/cairn/admin/ca.pem}
            - {name: CAIRN_USERNAME, value: admin}
            - {name: CAIRN_PASSWORD_FILE, value: /etc/cairn/admin/admin.password}
            {{- end }}
          {{- if or $adminSecret $.configMap }}
          volumeMounts:
            {{- if $adminSecret }}
            - {name: admin, mountPath: /etc/cairn/admin, readOnly: true}
            {{- end }}
            {{- if $.configMap }}
            - {name: apply, mountPath: /etc/cairn/apply, readOnly: true}
            {{- end }}
            {{- if $step.secret }}
            - {name: step-{{ $index }}, mountPath: /etc/cairn/user, readOnly: true}
            {{- end }}
          {{- end }}
      {{- end }}
      {{- if or $adminSecret .configMap }}
      volumes:
        {{- with $adminSecret }}
        - {name: admin, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with .configMap }}
        - {name: apply, configMap: {name: {{ . }}}}
        {{- end }}
        {{- range $index, $step := .steps }}
        {{- with $step.secret }}
        - {name: step-{{ $index }}, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- end }}
      {{- end }}
{{- end }}
