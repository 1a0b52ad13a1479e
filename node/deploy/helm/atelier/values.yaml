# docs/guides/kubernetes.md explains how to create the Secrets. The chart creates none.
secrets:
  # peer-N.toml, peer-N.pem, peer-N.key and ca.pem. Only voters mount it. Empty: RELEASE-voters.
  voters: ""
  # cluster_token, and cluster_token_secondary during a rotation. Empty: RELEASE-token.
  token: ""
  # The key `token`, from `atelier worker token`. Empty: workers get the cluster token.
  workerToken: ""

imagePullSecrets: []

# The user and group of all pods. `auto` leaves the choice to the platform, as OpenShift requires.
userId: 1000

# The model that engines start with; set at most one. With neither, workers fetch the active
# version from the voters.
model:
  # A Hugging Face id, OWNER/NAME[/FILE][@REVISION]. Every new pod downloads it.
  id: ""
  # A PersistentVolumeClaim with the model in its root, which all pods can read.
  claim: ""

voters:
  # `make images` builds it as atelier:latest.
  image: registry.example.com/atelier:1
  # The number of URLs given to `atelier cluster init`. Changing it changes no membership.
  replicas: 3
  # A voter with an empty volume joins the others, instead of founding a cluster. Set it once the
  # cluster exists, to replace a volume or to finish a restore.
  rejoin: false
  # Also generate images. Needs `model`, and the memory of a worker.
  engine: false
  # GPUs for each voter's engines. Needs the CUDA image.
  gpus: 0
  # Two versions of Z-Image-Turbo (32.8 GB each), and over 30 GB for images and the log.
  # Kubernetes does not let an upgrade change these two.
  volume:
    size: 100Gi
    storageClass: ""
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
  # Never schedule two voters on one machine.
  antiAffinity: true
  serviceAccountName: ""
  # In the format of a container's `env`. These replace the chart's variables of the same name.
  env: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # A missing labelSelector selects these pods. To spread them over zones:
  #   - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}
  topologySpreadConstraints: []
  priorityClassName: ""
  runtimeClassName: ""
  # In the formats of a pod's `volumes` and a container's `volumeMounts`.
  extraVolumes: []
  extraVolumeMounts: []

workers:
  # `make images` builds it as atelier:cuda.
  image: registry.example.com/atelier:1-cuda
  # Ignored if keda.enabled is true.
  replicas: 1
  # GPUs for each worker. 0 runs one CPU engine.
  gpus: 1
  # The workers' `region` label.
  region: ""
  # Two model versions, as during a rollout. It is deleted with the pod.
  volume:
    # emptyDir uses the machine's disk; ephemeral claims a volume of storageClass.
    kind: emptyDir
    size: 80Gi
    # What an emptyDir reserves on the machine. Empty: 36Gi for one version, or `size` if that is less.
    request: ""
    storageClass: ""
  resources:
    requests:
      cpu: "2"
      # 2Gi for the node, and 8Gi for each GPU's text encoder. A GPU of 16 to 24 GB uses more for large jobs if it
      # is free; a memory limit bounds that.
      memory: 10Gi
  # The rest are as for the voters.
  serviceAccountName: ""
  env: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  # GPUs need `nvidia` on k3s, and wherever that is not the default runtime.
  runtimeClassName: ""
  extraVolumes: []
  extraVolumeMounts: []

# Pools by name. Each pod has your server and a worker. See docs/guides/kubernetes.md#pools.
pools: {}

# The Service for clients.
service:
  type: ClusterIP
  # PreferDualStack or RequireDualStack. Empty: the cluster's first address family.
  ipFamilyPolicy: ""
  annotations: {}

# Object storage, for the voters only. See docs/guides/object-storage.md.
storage:
  # s3://BUCKET/PREFIX. Empty disables it.
  url: ""
  endpoint: ""
  region: ""
  style: auto
  # keys reads `secret`; instance uses the role of voters.serviceAccountName.
  credentials: keys
  # A Secret whose key `credentials` is in the format of ~/.aws/credentials.
  secret: ""

backup:
  # The age public keys that backups in object storage are encrypted to. Empty: no encryption.
  recipients: []

# While `from` is set, a Job restores a backup into the first voter's volume, and nothing else runs.
restore:
  # As for `atelierd restore --from`: storage.url for the newest backup.
  from: ""
  # A Secret whose key `backup.key` decrypts the backup.
  identitySecret: ""
  # Further flags, such as --dry-run.
  flags: []

# Lets the Prometheus Operator scrape the voters.
podMonitor:
  enabled: false
  # token (an API key with the role view) and ca.pem. Empty: RELEASE-prometheus.
  secret: ""
  # What the Prometheus selects PodMonitors by, such as `release: kube-prometheus-stack`.
  labels: {}

# Scales the workers with KEDA 2.18 or later.
keda:
  enabled: false
  # token (an API key with the role view), ca.pem, keda.pem and keda.key. Empty: RELEASE-keda.
  secret: ""
  minReplicas: 0
  maxReplicas: 8
  # 0 means one for each GPU. Set it if workers.env changes engine.slots or engine.devices.
  slotsPerWorker: 0
  pollingSeconds: 10
  # How long demand must stay lower before workers are removed. A new worker must fetch the model.
  cooldownSeconds: 600
