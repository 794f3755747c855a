# docs/operate/kubernetes.md explains these values. values.schema.json checks them.

image:
  # `make dist` builds the image. Push it to your registry, and name that here.
  repository: localhost/quorus
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Begins the names of all objects. Default: the release's name, with `-quorus` unless it has that word.
fullnameOverride: ""
clusterDomain: cluster.local
# Set this if pods have IPv6 addresses.
ipv6: false

nodes:
  replicas: 3
  # With false, pods only join. Then they make no new cluster even if all volumes are lost.
  init: true
  # Settings of `quorusd` by their names in the file, such as `lease: 1m` or `raft.profile: region`.
  settings: {}
  storage:
    size: 50Gi
    # Default: the default class of Kubernetes.
    className: ""
  # With `required`, a pod waits rather than crowd a zone or a machine. All machines need the label of their zone then.
  spread: preferred
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  serviceAccountAnnotations: {}
  podAnnotations: {}
  podLabels: {}
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

security:
  # With false, a new cluster is open: whoever reaches it may do everything.
  enabled: true
  # A Secret with the files of `quorusd trust new`. Default: the chart makes one.
  # Required with Argo CD and `helm template`, which would make other credentials each time.
  existingSecret: ""
  # Further names and addresses in the certificates of the nodes.
  names: []

service:
  type: ClusterIP
  annotations: {}

# Each entry is a Deployment. It has the values of `workerDefaults`, unless it sets them itself.
workers:
  default: {}

workerDefaults:
  # exec: commands in the worker's own pod. pod: a pod for each step. custom: `command`, or that of the image.
  kind: exec
  replicas: 1
  # Default: the name of the entry.
  queues: []
  concurrency: 4
  # A whole name, with its tag. Default: the image of the nodes.
  image: ""
  command: []
  args: []
  # A Secret whose entry `key` is the key of these workers. Default: the key that all workers of the chart share.
  keySecret: ""
  # The most time that a stopped worker gets. Default: 50 more than `stopSeconds` for the kind `exec`, else 60.
  # terminationGracePeriodSeconds: 360
  # The last part of that time, in which unfinished commands are stopped and given back. It should cover their `cancel_grace`.
  # Default: 310, enough for the Terraform template; but 10 if you set `terminationGracePeriodSeconds`.
  # stopSeconds: 310
  # For the kind `pod`.
  pods:
    # Must not be that of the release: whoever creates pods can read the Secrets of their namespace.
    namespace: ""
    allowImages: []
    # A Pod from which the pods of steps are made.
    template: {}
    # What steps may name in `profiles`, as in `gpu: {namespaces: [ml], pod: {spec: {nodeSelector: {pool: gpu}}}}`.
    profiles: {}
    # A volume for each run whose steps ask for one. The worker's Role then covers PersistentVolumeClaims.
    runVolumes:
      enabled: false
      size: 10Gi
      # Default: that of Kubernetes.
      storageClass: ""
      # True for ReadWriteMany. Otherwise the steps of a run share a machine.
      shared: false
      # How long the volume of a run that has not succeeded is kept for a retry.
      keep: 24h
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  serviceAccountAnnotations: {}
  podAnnotations: {}
  podLabels: {}
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Where workers keep the files that steps pass on. With the same URL in `nodes.settings.files`, the console offers downloads.
files:
  # s3://BUCKET/PREFIX, or a folder that all workers have mounted.
  url: ""
  # A Secret with the AWS_* variables. For workers of the kind `pod`, their `pods.namespace` needs it, too.
  secret: ""

backup:
  # s3://BUCKET/PREFIX, or file:///FOLDER that all nodes have mounted.
  to: ""
  copyEvery: 24h
  keep: 30d
  # A Secret with the AWS_* variables, also for `restore`.
  secret: ""

# Has an effect only while all volumes are empty.
restore:
  from: ""
  at: latest
  rehearsal: false

# Both objects need the Prometheus Operator.
monitoring:
  podMonitor: false
  rules: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # Where people on call read docs/operate. Without it, alerts have no link.
  runbookUrl: ""
  # QuorusDiskFull fires when a volume has less room.
  diskFreeBytes: 10000000000

# For all pods. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise each start would let the group read the private keys on the volume.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
