# The manual is docs/kubernetes.md. Unknown keys are refused.
# A default of null acts like false or "". Once such a value is set, an upgrade that omits it is refused.

# The number of members. An upgrade must keep more than half of them, or set 0, which stops all and keeps the data.
replicas: 3

image:
  repository: localhost/conclave
  # If empty: the chart's appVersion.
  tag: ""
  # Such as sha256:..., instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# These three cannot change after the installation.
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

# Any setting of docs/reference/settings.md, except those that the chart manages. A change restarts the members, so they
# must all be healthy.
config:
  cors: []
  auto-compaction-retention: 24h
  quota-auto-compaction: true

bootstrap:
  # Members that are all empty create a cluster only before this time, such as 2030-01-31T15:00:00Z. Each value acts only
  # once, can be at most a day ahead, and is ignored if a member is ready. Without a new value, an installation that
  # finds no volume claims gets an hour.
  until: ""
  # The members mark the permission as used in the ConfigMap NAME-bootstrap, so they must reach the API server to
  # create a cluster. With false, you allow a cluster whenever all volumes are empty before that time.
  once: true

auth:
  # Require logins from the start. It cannot change after the installation.
  enabled: true
  # A Secret with root's first password. If empty, the chart generates NAME-root.
  existingSecret: null
  existingSecretKey: password

tls:
  # Each existingSecret has tls.crt, tls.key and ca.crt, as from cert-manager. If empty, the chart generates one.
  peer:
    existingSecret: null
  client:
    enabled: true
    existingSecret: null
    # Admit only clients with a certificate from the CA in existingSecret.
    requireCertificates: null
    # Further names for the generated certificate. After the installation, raise generation too.
    extraDnsNames: []
  # The lifetime of generated certificates. Their CAs last 30 years.
  validityDays: 1825
  # An upgrade with a higher number than before renews the generated certificates, and keeps their CAs.
  generation: 1

# The members' volume claims. They cannot change while the StatefulSet exists.
persistence:
  size: 8Gi
  # If empty: the default class. "-" means no class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  labels: {}
  annotations: {}

# Off-host backups and the archive, with the options of `conclave backup`.
backup:
  enabled: false
  # s3://BUCKET/PREFIX, or a directory that extraVolumeMounts gives all pods.
  location: ""
  # A Secret with the bucket's variables, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL.
  existingSecret: ""
  # Public keys of age or SSH. Backups need either these or noEncryption.
  encryptTo: []
  # Store all keys and password hashes in the location as they are.
  noEncryption: false
  keep: 7
  interval: 24h
  compress: true
  archive: true
  # The ID of the cluster whose location this one takes over, if a message asks for it.
  continue: ""
  extraEnv: []
  resources: {}

# Start a new release from off-host backups, with the options of `conclave restore`.
restore:
  # An installation refuses an empty or null location, which an unset variable would leave.
  location: false
  # A time in UTC or a revision. If empty: the newest state.
  to: ""
  timeline: ""
  guessLeases: false
  allowOlderUsers: false
  # A Secret with private keys, and their names in it. Delete it after the restore.
  identitySecret: ""
  identityKeys: [backup.key]
  # If empty: those of backup.
  existingSecret: ""
  extraEnv: []
  resources: {}

# The Service for clients.
service:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

# A proxy on every node. It serves plain HTTP to the pods of its node.
proxy:
  enabled: false
  readOnly: false
  # The proxies' client certificate, without a common name. Only with tls.client.requireCertificates.
  existingSecret: ""
  config:
    cors: []
  resources:
    requests: {cpu: 10m, memory: 32Mi}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# These need the Prometheus operator. The labels are those by which it selects the objects.
metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}

# Only members reach the peer port. The lists are the `from` of a rule, and an empty one admits nobody.
networkPolicy:
  enabled: null
  # Who reaches the client port. By default, the pods of this namespace.
  clients:
  - podSelector: {}
  # Who reaches the metrics port. By default, all pods.
  scrapers:
  - namespaceSelector: {}

podDisruptionBudget:
  enabled: true

# Whether members run on different nodes: preferred, required or none. affinity.podAntiAffinity replaces it.
spread: preferred
affinity: {}
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""

resources:
  requests: {cpu: 100m, memory: 256Mi}

# Keep the path: upgrades take a ready member as proof that the cluster exists.
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  periodSeconds: 2
  timeoutSeconds: 5
# The supervisor restarts a daemon that hangs. A restart by the kubelet would interrupt a repair, or the wait for a quorum.
livenessProbe: {}
startupProbe: {}
# How long a restarted member must be ready to count as available. A rollout may stop the next one without waiting for
# that, because the pods are managed in parallel (Kubernetes issue 119234).
minReadySeconds: 3
terminationGracePeriodSeconds: 60

# These meet the restricted Pod Security Standard. Where the platform assigns IDs, as OpenShift does, set them to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

serviceAccount:
  create: true
  name: ""
  annotations: {}
rbac:
  # The Role for bootstrap.once, which every pod with the members' service account gets. With false, let that account
  # get and patch that ConfigMap.
  create: true

commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}
# The variables and mounts are given to all containers of a member's pod.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
