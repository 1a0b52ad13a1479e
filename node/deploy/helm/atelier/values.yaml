# docs/helm.md explains how to create the Secrets. The chart creates none.
secrets:
  # peer-N.toml, peer-N.pem, peer-N.key and ca.pem. Only voters mount it. Empty: RELEASE-voters.
  voters: ""
  # cluster_token, and cluster_token_secondary during a rotation. Empty: RELEASE-token.
  token: ""

imagePullSecrets: []

# The model that engines start with; set at most one. With neither, workers fetch the active
# version from the voters.
model:
  # A Hugging Face id, such as Tongyi-MAI/Z-Image-Turbo. Every new pod downloads it.
  id: ""
  # A PersistentVolumeClaim with the model in its root, which all pods can read.
  claim: ""

voters:
  # Built from node/deploy/Dockerfile.
  image: registry.example.com/atelier:1
  # The number of URLs given to `atelier cluster init`. Changing it changes no membership.
  replicas: 3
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
  # Further environment variables, in the format of a container's `env`.
  env: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []

workers:
  # Built from node/deploy/Dockerfile.cuda.
  image: registry.example.com/atelier:1-cuda
  # Ignored if keda.enabled is true.
  replicas: 1
  # GPUs for each worker. 0 runs one CPU engine.
  gpus: 1
  # The workers' `region` label.
  region: ""
  # Two model versions, as during a rollout, and recent images. It is deleted with the pod.
  volume:
    # emptyDir uses the machine's disk; ephemeral claims a volume of storageClass.
    kind: emptyDir
    size: 80Gi
    storageClass: ""
  resources:
    requests:
      cpu: "2"
      # 2Gi for the node, and 8Gi for each GPU's text encoder.
      memory: 10Gi
  serviceAccountName: ""
  env: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

# Object storage, for the voters only. See docs/object-storage.md.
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
