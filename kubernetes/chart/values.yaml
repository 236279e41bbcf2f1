# Required: s3://bucket/prefix, az://account/container/prefix or gs://bucket/prefix.
url: ""
replicas: 3
# Name of all resources; by default that of the release.
fullnameOverride: ""
# For the Service's full name in the certificate.
clusterDomain: cluster.local

# Lets the number of brokers follow their load, instead of `replicas`. Needs the metrics API, such as that of metrics-server.
autoscaling:
  enabled: false
  # With a journal at least 3.
  min: 3
  max: 12
  # Target for the pods' average CPU use, in percent of resources.requests.cpu.
  cpuPercent: 50

# What producers with acks=all wait for: bucket, journal for the disks of three brokers, or auto. Empty means bucket.
acknowledge: ""
# With a journal, the brokers are a StatefulSet, and each has a volume that outlives its pod and the release.
journal:
  # Gives the brokers a journal also with `acknowledge: bucket`, for topics that choose it.
  perTopic: false
  # Empty: the default StorageClass. Kubernetes refuses a later change of these two.
  storageClass: ""
  # At least twice the setting cluster.journal_bytes.
  size: 4Gi

image:
  repository: localhost/lockgate
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: ""
  pullSecrets: []

# Workload identity for the bucket. By default the service account has the name of the other resources.
serviceAccount:
  create: true
  name: ""
  annotations: {}
podLabels: {}
podAnnotations: {}
# Additions to the pods' securityContext. OpenShift assigns its own ids, and needs `fsGroup: null`.
podSecurityContext:
  fsGroup: 65532
# Without workload identity: a Secret with variables such as AWS_ACCESS_KEY_ID.
credentialsSecret: ""

# A CronJob copies the newest restore point to another bucket. Not even a new release then creates an empty cluster.
backup:
  # Empty: off.
  url: ""
  schedule: "@hourly"
  keep: 48
  # Age of the newest copy at which the alert fires.
  maxAgeMs: 14400000
  # The copy's own identity: that of the service account NAME-backup, or a Secret with variables.
  serviceAccountAnnotations: {}
  podLabels: {}
  credentialsSecret: ""
  # For files that these variables name.
  volumes: []
  volumeMounts: []
  resources:
    requests: { cpu: 100m, memory: 512Mi }

# Clients outside Kubernetes connect to a load balancer first, and then to the brokers at the addresses of their nodes.
external:
  # Name or address of the load balancer. Empty: no access from outside.
  host: ""
  # Port of the load balancer, and host port of the brokers, so each node can run only one.
  port: 9095
  # Annotations of the Service, such as those that make a cloud's load balancer internal.
  annotations: {}
  # Required: networks that may connect to the load balancer.
  sourceRanges: []

# Clients outside reach all brokers through one load balancer, and need no route to the nodes: docs/one-address.md.
oneAddress:
  # This name and all names below it have to point to the Service NAME-one-address. Empty: off.
  domain: ""
  port: 9096
  annotations: {}
  # Required: networks that may connect.
  sourceRanges: []
  # Networks of a load balancer that sends the PROXY protocol. Pods in them could forge the address of a client.
  proxyProtocolFrom: []
  # Secret of the type kubernetes.io/tls with your own certificate for DOMAIN and *.DOMAIN.
  certificateSecret: ""
  # Secret with a Kerberos keytab in the key `keytab`.
  keytabSecret: ""
  # Secret with the authorities of client certificates in the key `ca.crt`. Certificates are then the only login here.
  clientCaSecret: ""
  principalMappingRules: []

# Issuers of tokens, each with the settings of [[issuers]].
issuers: []
# Logins at the sources of mirrors by name, each with the settings of [mirror_credentials.NAME].
mirrorCredentials: {}
# A Secret whose keys become files in /run/lockgate-secrets, for settings to name.
filesSecret: ""

metrics:
  # Secret with the token for /metrics in the key `token`. By default the token is in the bucket.
  tokenSecret: ""
  # For the Prometheus operator. Needs tokenSecret and caSecret.
  serviceMonitor:
    enabled: false
    labels: {}
    # Secret with the output of `lockgate cluster ca` in the key `ca.crt`. It verifies the brokers' certificates.
    caSecret: ""
  # The alerts of docs/alerts.md.
  rules:
    enabled: false
    labels: {}

# Lets only brokers reach each other's internal port.
networkPolicy:
  enabled: false
  # Peers as in a NetworkPolicy that may connect as clients, and that may read metrics. Empty: all.
  clients: []
  monitoring: []

schemaRegistry:
  enabled: false

# Additional settings, such as LOCKGATE_LOG__LEVEL: debug. They override those of the chart. A value may be { valueFrom: ... }.
env: {}
# Volumes for files that settings refer to.
volumes: []
volumeMounts: []

resources:
  requests:
    cpu: 250m
    memory: 1Gi
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# Replaces the chart's own: over zones where possible, and over nodes, which is required with a journal.
topologySpreadConstraints: []
