# docs/operate/kubernetes.md describes how to install, secure, upgrade and scale a cluster.

image:
  # Required: where you pushed the image of deploy/build-image.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of brokers. Lowering it decommissions the surplus brokers first.
replicas: 3
# Brokers 0 to voters - 1 form the metadata quorum of a new cluster: 1, 3 or 5.
voters: 3
# Set it while an autoscaler adds brokers. An upgrade then never lowers their number.
autoscaled: false
# Installs a ValidatingAdmissionPolicy that rejects scaling down by other means than `helm upgrade`.
# Installing it needs cluster-wide permissions.
scaleDownGuard: true

# Broker configuration keys (docs/reference/configuration.md), such as `default-partitions: 6`.
config:
  log-format: json
# More environment variables of the brokers, in Kubernetes's format.
extraEnv: []
# More volumes of the brokers, such as one for the audit log, in Kubernetes's format.
extraVolumes: []
extraVolumeMounts: []

# Set either brokerSecret and adminSecret, or insecure.
security:
  # A Secret with the files of one broker's folder from `cairn security init`.
  brokerSecret: ""
  # A Secret with ca.pem and admin.password, for the chart's jobs.
  adminSecret: ""
  # Optional: a kubernetes.io/tls Secret that replaces the certificate of the client listeners.
  tlsSecret: ""
  # Runs without TLS and authentication.
  insecure: false

# Users that each install and upgrade creates or updates. The Secret has the key `password`.
#   - name: shop
#     secret: shop-login
#     allow:
#       - {operations: [read, write], topic: orders}
#       - {operations: [read], group: shop-, prefixed: true, host: 10.42.0.0/16}
users: []

# Topics, users, ACLs and quotas that each install and upgrade passes to `cairn apply` (docs/operate/apply.md).
apply:
  # The file's text: --set-file apply.file=cluster.toml
  file: ""
  # Deletes what the file's sections do not list.
  prune: false
  # The topics that may lose records, by a changed setting or by prune.
  allowDataLoss: []
  # A Secret with passwords. The file refers to a key as /etc/cairn/user/KEY.
  secret: ""

# Workers that run the functions of one pool (docs/build/functions.md).
functions:
  # The number of worker pods.
  workers: 0
  pool: default
  # On a secure cluster: a Secret whose key `password` becomes the password of the workers' user, function-worker-POOL.
  secret: ""
  # The ACLs that the functions and tables need on their topics, in the format of `users`.
  allow: []
  # Allow for the memory limit of each function that runs at the same time.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  podAnnotations: {}
  podLabels: {}

# Lets those workers write the pool's Iceberg tables (docs/build/tables.md).
tables:
  # For example, s3://BUCKET/PREFIX?region=eu-west-1. Empty for no tables.
  warehouse: ""
  # A Secret whose key `credentials` is the store's credentials file. Workers pick up a change without a restart.
  secret: ""
  # A Secret with `ca.crt`, for a store with a private certificate authority.
  caSecret: ""
  # With a file:// URL: a ReadWriteMany PersistentVolumeClaim, which all workers mount at that path.
  claim: ""
  # An existing ServiceAccount for the workers, for example one with a cloud identity for the warehouse.
  serviceAccountName: ""
  # The URL of a REST catalog, a Secret whose key `credentials` has its token, and one with its `ca.crt`.
  catalog: ""
  catalogSecret: ""
  catalogCaSecret: ""
  # The memory for uncommitted rows, which functions.resources must cover. Empty for the worker's default of 256MiB.
  memory: ""

# Links that copy topics from Kafka or Cairn with equal offsets (docs/reference/links.md). Each runs in one pod.
#   - name: old
#     # A Secret with the key client.properties for a Kafka source, and the files that it names.
#     sourceSecret: old-kafka
#     # For a Cairn source instead: the name of its profile in that Secret's key profiles.toml.
#     sourceProfile: east
#     # The topics and options of `cairn link run`.
#     args: [orders, --groups=billing]
#     # On a secure cluster: a Secret whose key `password` becomes the password of the user link-NAME.
#     secret: cairn-link
#     # That user's ACLs on the copies and groups, in the format of `users`.
#     allow: []
#     # The defaults leave room for `cairn link promote` in the same pod.
#     resources:
#       requests: {cpu: 100m, memory: 128Mi}
#       limits: {memory: 512Mi}
#     podAnnotations: {}
#     podLabels: {}
links: []

storage:
  # To change it later, see "Growing volumes" in docs/operate/kubernetes.md.
  size: 100Gi
  # Empty for the default storage class.
  className: ""

# The store for tiered topics and backups (docs/reference/object-stores.md).
remoteStore:
  # For example, s3://BUCKET/PREFIX?region=eu-west-1. Empty for no store.
  url: ""
  # A Secret whose key `credentials` is the credentials file. Brokers pick up a change without a restart.
  secret: ""
  # A Secret with `ca.crt`, for a server with a private certificate authority.
  caSecret: ""
  # With a file:// URL: a ReadWriteMany PersistentVolumeClaim, which all brokers mount at that path.
  claim: ""

# Restores a lost cluster from remoteStore into a new installation. No broker becomes ready, and no job or worker connects,
# until the restore has finished.
restore:
  # The lost cluster's id. It has no effect once that cluster is restored.
  from: ""
  # Keep records that are older than retention.ms, by setting it to -1 on their topics.
  keepExpired: false
  # Restore although objects are missing or corrupt.
  acceptDataLoss: false
  # The ids of other clusters in the store whose backups do not matter, such as rehearsals.
  ignoreClusters: []

# The broker derives its thread counts and buffer sizes from the limits.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

placement:
  # required: never two brokers on one node. preferred: two may share a node if there is no other.
  oneBrokerPerNode: required
  # required: keep the zones even, and use only nodes that have a zone. preferred: do so where possible.
  spreadOverZones: preferred
  # The rack of each broker, by id. If this is empty, the rack is the pod's label topology.kubernetes.io/zone.
  racks: []
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The IP families of all Services, for a dual-stack cluster. Empty values select the cluster's primary family.
service:
  # SingleStack, PreferDualStack or RequireDualStack.
  ipFamilyPolicy: ""
  # For example, [IPv6, IPv4].
  ipFamilies: []

# Access from outside Kubernetes, through one Service for each broker.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The name at which clients reach a broker. {id} stands for its id, and is required with LoadBalancer.
  host: ""
  # With NodePort, broker N has these ports plus N.
  firstNodePorts: {kafka: 31100, grpc: 31200}
  # Annotations of each Service. {id} is replaced here too.
  annotations: {}
  loadBalancerSourceRanges: []

monitoring:
  # A PodMonitor and a PrometheusRule, for the Prometheus operator.
  podMonitor: false
  rules: false
  # A ConfigMap with the label grafana_dashboard, for Grafana's sidecar.
  dashboards: false
  # Labels by which Prometheus and Grafana select these resources.
  labels: {}
  # On a secure cluster: a Secret with the `username` and `password` of a user that may describe the cluster.
  secret: ""

upgrade:
  # An upgrade fails, and changes nothing, unless the cluster is healthy or becomes so within healthTimeout.
  requireHealthy: true
  healthTimeout: 2m
  # A restarted broker has a new address. For this long it is not ready and does not regain its leaderships, so that clients
  # can find it. Allow for the DNS cache (30 s in CoreDNS) and one connection attempt to the old address (30 s in librdkafka).
  # It does not apply with one voter.
  settleSeconds: 65
  # The broker of a deleted pod keeps serving until /safe-to-stop agrees, for at most this long. 0 turns the check off.
  safeStopSeconds: 3600
  # Installs a ValidatingAdmissionPolicy that rejects the deletion of a ready broker's pod while another one is not ready.
  # Installing it needs cluster-wide permissions, so the default is the value of scaleDownGuard.
  # restartGuard: true

# For the brokers' pods.
podAnnotations: {}
podLabels: {}
# An existing ServiceAccount, for example one with a cloud identity for remoteStore.
serviceAccountName: ""
# For the pods of the chart's jobs, for example to pass a network policy or to turn off a service mesh's sidecar.
jobs:
  podAnnotations: {}
  podLabels: {}
# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# The time for a broker's shutdown, after the wait of upgrade.safeStopSeconds.
terminationGracePeriodSeconds: 60
clusterDomain: cluster.local
