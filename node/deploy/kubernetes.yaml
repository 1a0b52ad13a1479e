# Three nodes on Kubernetes 1.27 or later. See docs/guides/kubernetes-manifest.md for the prerequisites.
apiVersion: v1
kind: Service
metadata:
  name: peers
  labels:
    app: atelier
spec:
  # Gives each pod a DNS name before it is ready, because readiness needs a quorum.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: atelier
  ports:
    - name: grpc
      port: 7861
---
# For clients: every node serves every request.
apiVersion: v1
kind: Service
metadata:
  name: atelier
  labels:
    app: atelier
spec:
  selector:
    app: atelier
  ports:
    - name: http
      port: 7860
    - name: grpc
      port: 7861
---
# A quorum is two of three, so machines are drained one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: atelier
  labels:
    app: atelier
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: atelier
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: peer
  labels:
    app: atelier
spec:
  serviceName: peers
  replicas: 3
  # peer-1 to peer-3, matching the files of `atelier cluster init --secure`.
  ordinals:
    start: 1
  # An ordered start would deadlock: the first pod cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: atelier
  template:
    metadata:
      labels:
        app: atelier
    spec:
      # The node ignores the Services' ATELIER_* variables, but 0.2.0 and earlier reject them.
      enableServiceLinks: false
      # Shutdown takes a few seconds, plus the pause below, shutdown.sockets_ms and shutdown.hold_ms.
      terminationGracePeriodSeconds: 450
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: atelier
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
      containers:
        - name: atelierd
          image: registry.example.com/atelier:1
          command: [atelierd, start]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: ATELIER_CONFIG
              value: /etc/atelier/$(POD_NAME).toml
            # These override the file.
            - name: ATELIER_DATA
              value: /var/lib/atelier
            - name: ATELIER_ENGINE_MODEL
              value: /models
            # With a GPU: fail instead of falling back to the CPU.
            # - {name: ATELIER_ENGINE_BACKEND, value: cuda}
            # Lets the Service remove the pod before it stops accepting requests.
            - name: ATELIER_SHUTDOWN_PAUSE_MS
              value: "5000"
          ports:
            - name: http
              containerPort: 7860
            - name: grpc
              containerPort: 7861
          # Allows an hour to load a large model from a slow disk and to reach a quorum.
          startupProbe:
            httpGet:
              path: /startupz
              port: http
              scheme: HTTPS
            periodSeconds: 5
            failureThreshold: 720
          # Never depends on other nodes.
          livenessProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: "1"
              # 2Gi for the node, and 8Gi for the text encoder, which stays in host memory on most GPUs. Add 8Gi for each
              # further GPU. Without a GPU, request 2Gi plus what `atelierd plan` reports for the engine.
              # A GPU of 16 to 24 GB uses more for large jobs if it is free; a memory limit bounds that.
              memory: 10Gi
            # With ATELIER_ENGINE_BACKEND above, and an image with CUDA; see docs/guides/docker.md.
            # limits: {nvidia.com/gpu: 1}
          volumeMounts:
            - name: data
              mountPath: /var/lib/atelier
            - name: config
              mountPath: /etc/atelier
              readOnly: true
            - name: model
              mountPath: /models
              readOnly: true
      volumes:
        - name: config
          secret:
            secretName: atelier
        - name: model
          persistentVolumeClaim:
            claimName: atelier-model
            readOnly: true
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
