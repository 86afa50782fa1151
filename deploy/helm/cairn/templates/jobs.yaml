{{- /* The brokers that this upgrade removes. */}}
{{- $surplus := untilStep (include "cairn.replicas" . | int) (include "cairn.currentReplicas" . | int) 1 }}

{{- /* Before an upgrade: check the cluster's health, and decommission the surplus brokers, whose pods may never have started. */}}
{{- $steps := list }}
{{- if .Values.upgrade.requireHealthy }}
  {{- $steps = append $steps (dict "args" (list "cluster" "health" "--wait" .Values.upgrade.healthTimeout)) }}
{{- end }}
{{- range reverse $surplus }}
  {{- $env := dict "CAIRN_DECOMMISSION_IF_EXISTS" "true" }}
  {{- $steps = append $steps (dict "args" (list "cluster" "decommission" (toString .)) "env" $env) }}
{{- end }}
{{- if $steps }}
---
{{ include "cairn.job" (dict "root" . "name" "prepare" "hook" "pre-upgrade" "retries" 0 "steps" $steps) }}
{{- end }}

{{- /* After an installation or upgrade: store the users and their ACLs. */}}
{{- $users := .Values.users }}
{{- if and (.Values.functions).workers .Values.security.adminSecret (not (.Values.apply).prune) }}
  {{- $allow := concat (include "cairn.workerAcls" . | fromYaml).allow (.Values.functions.allow | default list) }}
  {{- $users = append $users (dict "name" (include "cairn.functionUser" .) "secret" .Values.functions.secret "allow" $allow) }}
{{- end }}
{{- if and .Values.security.adminSecret (not (.Values.apply).prune) }}
  {{- range .Values.links }}
    {{- $allow := concat (include "cairn.linkAcls" . | fromYaml).allow (.allow | default list) }}
    {{- $users = append $users (dict "name" (printf "link-%s" .name) "secret" .secret "allow" $allow "isLink" true) }}
  {{- end }}
{{- end }}
{{- if $users }}
  {{- $steps = list (dict "args" (list "cluster" "health" "--wait" "30m")) }}
  {{- range $user := $users }}
    {{- $create := list "user" "create" .name "--or-update" "--from-file" "/etc/cairn/user/password" }}
    {{- /* A link waits for its login, but exits if it then lacks a permission, so its ACLs come first. */}}
    {{- if not .isLink }}
      {{- $steps = append $steps (dict "args" $create "secret" .secret) }}
    {{- end }}
    {{- range $acl := .allow }}
      {{- $args := list "acl" "allow" (printf "User:%s" $user.name) (printf "--operation=%s" (join "," .operations)) }}
      {{- range $key, $value := omit $acl "operations" }}
        {{- if kindIs "string" $value }}
          {{- $args = append $args (printf "--%s=%s" (kebabcase $key) $value) }}
        {{- else if $value }}
          {{- $args = append $args (printf "--%s" $key) }}
        {{- end }}
      {{- end }}
      {{- $steps = append $steps (dict "args" $args) }}
    {{- end }}
    {{- if .isLink }}
      {{- $steps = append $steps (dict "args" $create "secret" .secret) }}
    {{- end }}
  {{- end }}
---
{{ include "cairn.job" (dict "root" . "name" "users" "hook" "post-install,post-upgrade" "retries" 3 "steps" $steps) }}
{{- end }}

{{- /* After an installation or upgrade: apply the declared file. */}}
{{- if (.Values.apply).file }}
  {{- $configMap := printf "%s-apply" (include "cairn.name" .) }}
  {{- $args := list "apply" "-f" "/etc/cairn/apply/cluster.toml" "--update-passwords" }}
  {{- if .Values.apply.prune }}
    {{- $args = append $args "--prune" }}
  {{- end }}
  {{- with .Values.apply.allowDataLoss }}
    {{- $args = append $args (printf "--allow-data-loss=%s" (join "," .)) }}
  {{- end }}
  {{- $steps = list (dict "args" (list "cluster" "health" "--wait" "30m")) (dict "args" $args "secret" .Values.apply.secret) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $configMap }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
data:
  cluster.toml: {{ quote .Values.apply.file }}
---
{{ include "cairn.job" (dict "root" . "name" "apply" "hook" "post-install,post-upgrade" "retries" 3 "steps" $steps "configMap" $configMap) }}
{{- end }}

{{- /* For `helm test`. */}}
---
{{ include "cairn.job" (dict "root" . "name" "test" "hook" "test" "retries" 0 "steps" (list (dict "args" (list "verify" "cluster" "--duration" "5s" "--rate" "100")))) }}
