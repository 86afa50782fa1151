{{- include "cairn.validate" . }}
{{- $name := include "cairn.name" . }}
{{- $security := .Values.security }}
{{- $store := .Values.remoteStore | default dict }}
{{- $restore := .Values.restore | default dict }}
{{- $placement := .Values.placement }}
{{- $scheme := $security.insecure | ternary "HTTP" "HTTPS" }}
{{- /* These repeat the defaults of values.yaml, which `helm upgrade --reuse-values` does not add to an older release. */}}
{{- $settleSeconds := eq (int .Values.voters) 1 | ternary 0 (dig "settleSeconds" 65 .Values.upgrade) | int }}
{{- $safeStopSeconds := dig "safeStopSeconds" 3600 .Values.upgrade | int }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  {{- if lt (include "cairn.replicas" . | int) (include "cairn.currentReplicas" . | int) }}
  annotations:
    # Lets this one change pass the scale-down guard.
    cairn/decommissioned-at-generation: {{ (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).metadata.generation | quote }}
  {{- end }}
spec:
  replicas: {{ include "cairn.replicas" . }}
  serviceName: {{ $name }}-brokers
  # No broker becomes ready before a majority of the voters run. restart-guard.yaml keeps updates to one pod at a time.
  podManagementPolicy: Parallel
  # Without rollingUpdate, a broken pod that is deleted while an update waits for it may return with the old template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {}}
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "cairn.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "cairn.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # Restarts the brokers when their configuration files change, but not when one is added.
        cairn/broker-files: {{ list (pick .Values.external "type" "host" "firstNodePorts") $placement.racks | toJson | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "cairn.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add $safeStopSeconds .Values.terminationGracePeriodSeconds }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with $placement.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "cairn.selector" . | fromYaml)) }}
          {{- if eq $placement.oneBrokerPerNode "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq $placement.spreadOverZones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "cairn.selector" . | nindent 14 }}
      containers:
        - name: broker
          {{- include "cairn.container" . | nindent 10 }}
          command: [cairn-broker]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: CAIRN_BROKER_ID, value: hostname}
            - {name: CAIRN_DATA_DIR, value: /var/lib/cairn}
            - {name: CAIRN_QUORUM, value: {{ include "cairn.quorum" . | quote }}}
            - {name: CAIRN_LISTEN_KAFKA, value: ":9092"}
            - {name: CAIRN_LISTEN_GRPC, value: ":9095"}
            - {name: CAIRN_LISTEN_INTERNAL, value: ":9096"}
            - {name: CAIRN_LISTEN_HTTP, value: ":9644"}
            {{- range list "KAFKA" "GRPC" "INTERNAL" }}
            - {name: CAIRN_ADVERTISE_{{ . }}, value: "$(POD_NAME).{{ include "cairn.domain" $ }}"}
            {{- end }}
            - {name: CAIRN_SAFE_STOP_TIMEOUT_MS, value: {{ $safeStopSeconds }}s}
            {{- if $settleSeconds }}
            - {name: CAIRN_PREFERRED_LEADER_DELAY_MS, value: {{ $settleSeconds }}s}
            {{- end }}
            {{- if not $placement.racks }}
            - name: CAIRN_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- if include "cairn.hasBrokerFiles" . }}
            - {name: CAIRN_CONFIG, value: "/etc/cairn/brokers/$(POD_NAME).toml"}
            {{- end }}
            {{- if $security.insecure }}
            - {name: CAIRN_INSECURE, value: "true"}
            {{- else }}
            - {name: CAIRN_SECURITY_DIR, value: /etc/cairn/security}
            {{- end }}
            {{- if $security.tlsSecret }}
            - {name: CAIRN_TLS_CERT, value: /etc/cairn/tls/tls.crt}
            - {name: CAIRN_TLS_KEY, value: /etc/cairn/tls/tls.key}
            {{- end }}
            {{- with $store.url }}
            - {name: CAIRN_REMOTE_STORE, value: {{ quote . }}}
            {{- end }}
            {{- if $store.secret }}
            - {name: CAIRN_REMOTE_STORE_CREDENTIALS, value: /etc/cairn/store/credentials}
            {{- end }}
            {{- if $store.caSecret }}
            - {name: CAIRN_REMOTE_STORE_CA, value: /etc/cairn/store-ca/ca.crt}
            {{- end }}
            {{- with $restore.from }}
            - {name: CAIRN_RESTORE_FROM, value: {{ quote . }}}
            - {name: CAIRN_RESTORE_BROKERS, value: {{ quote $.Values.replicas }}}
            - {name: CAIRN_RESTORE_KEEP_EXPIRED, value: {{ $restore.keepExpired | default false | quote }}}
            - {name: CAIRN_RESTORE_ACCEPT_DATA_LOSS, value: {{ $restore.acceptDataLoss | default false | quote }}}
            {{- end }}
            {{- with $restore.ignoreClusters }}
            - {name: CAIRN_RESTORE_IGNORE_CLUSTERS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- range $key, $value := .Values.config }}
            - name: CAIRN_{{ $key | upper | replace "-" "_" }}
              {{- /* toJson keeps a large number out of exponent notation. */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: grpc, containerPort: 9095}
            - {name: internal, containerPort: 9096}
            - {name: http, containerPort: 9644}
            {{- if .Values.external.enabled }}
            - {name: kafka-external, containerPort: 19092}
            - {name: grpc-external, containerPort: 19095}
            {{- end }}
          # /livez responds during recovery too, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            # The next broker hands its leaderships to this one, so updates and evictions must wait until clients can find it.
            initialDelaySeconds: {{ $settleSeconds }}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/cairn}
            {{- if $security.brokerSecret }}
            - {name: security, mountPath: /etc/cairn/security, readOnly: true}
            {{- end }}
            {{- if $security.tlsSecret }}
            - {name: tls, mountPath: /etc/cairn/tls, readOnly: true}
            {{- end }}
            {{- if include "cairn.hasBrokerFiles" . }}
            - {name: brokers, mountPath: /etc/cairn/brokers, readOnly: true}
            {{- end }}
            {{- if $store.secret }}
            - {name: store-credentials, mountPath: /etc/cairn/store, readOnly: true}
            {{- end }}
            {{- if $store.caSecret }}
            - {name: store-ca, mountPath: /etc/cairn/store-ca, readOnly: true}
            {{- end }}
            {{- if $store.claim }}
            - {name: store, mountPath: {{ (urlParse $store.url).path | quote }}}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $security.brokerSecret (include "cairn.hasBrokerFiles" .) .Values.extraVolumes $store.secret $store.caSecret $store.claim }}
      volumes:
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with $security.brokerSecret }}
        - {name: security, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with $store.secret }}
        - {name: store-credentials, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with $store.caSecret }}
        - {name: store-ca, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
        {{- with $store.claim }}
        - {name: store, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- with $security.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- if include "cairn.hasBrokerFiles" . }}
        - {name: brokers, configMap: {name: {{ $name }}-brokers}}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
