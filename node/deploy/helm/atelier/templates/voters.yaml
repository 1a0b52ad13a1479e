{{- $voter := list . "voter" -}}
{{- $voters := .Values.voters -}}
{{- $role := list . $voters -}}
{{- $mountsModel := and $voters.engine .Values.model.claim -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-voter
  labels: {{- include "atelier.labels" $voter | nindent 4 }}
spec:
  # Machines are drained one at a time, which keeps the quorum.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "atelier.selector" $voter | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-voter
  labels: {{- include "atelier.labels" $voter | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-voters
  replicas: {{ $voters.replicas }}
  # Matches the numbers in the files of `atelier cluster init`.
  ordinals: {start: 1}
  # An ordered start would deadlock: the first pod cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "atelier.selector" $voter | nindent 6 }}
  template:
    metadata:
      labels: {{- include "atelier.selector" $voter | nindent 8 }}
      {{- with $voters.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "atelier.podSettings" $role | nindent 6 }}
      {{- if $voters.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "atelier.selector" $voter | nindent 18 }}
      {{- end }}
      containers:
        - name: atelierd
          command: [atelierd, start]
          {{- include "atelier.containerSettings" $role | nindent 10 }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: ATELIER_CONFIG, value: /etc/atelier/$(POD_NAME).toml}
            # The rest override the file.
            - {name: ATELIER_TLS_CERTIFICATE, value: /etc/atelier/$(POD_NAME).pem}
            - {name: ATELIER_TLS_KEY, value: /etc/atelier/$(POD_NAME).key}
            - {name: ATELIER_TLS_CA, value: /etc/atelier/ca.pem}
            # Lets the Service remove the pod before it stops accepting requests.
            - {name: ATELIER_SHUTDOWN_PAUSE_MS, value: "5000"}
            - {name: ATELIER_ENGINE_ENABLED, value: {{ quote $voters.engine }}}
            {{- if $voters.engine }}
            {{- include "atelier.engineEnv" $role | nindent 12 }}
            {{- end }}
            {{- if .Values.storage.url }}
            {{- range $key, $value := omit .Values.storage "secret" }}
            {{- if $value }}
            - {name: ATELIER_STORAGE_{{ upper $key }}, value: {{ quote $value }}}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- if .Values.storage.secret }}
            - {name: ATELIER_STORAGE_CREDENTIALS_FILE, value: /etc/storage/credentials}
            {{- end }}
            {{- include "atelier.env" $role | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/atelier}
            - {name: config, mountPath: /etc/atelier, readOnly: true}
            {{- if .Values.storage.secret }}
            - {name: storage, mountPath: /etc/storage, readOnly: true}
            {{- end }}
            {{- if $mountsModel }}
            - {name: model, mountPath: /models, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          secret:
            secretName: {{ include "atelier.votersSecret" . | quote }}
            # 0440.
            defaultMode: 288
            # Renames each voter's files after its pod.
            items:
              - {key: ca.pem, path: ca.pem}
              {{- range $id := untilStep 1 (add1 $voters.replicas | int) 1 }}
              {{- range list "toml" "pem" "key" }}
              - {key: peer-{{ $id }}.{{ . }}, path: {{ $.Release.Name }}-voter-{{ $id }}.{{ . }}}
              {{- end }}
              {{- end }}
        {{- with .Values.storage.secret }}
        - name: storage
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
            items:
              - {key: credentials, path: credentials}
        {{- end }}
        {{- if $mountsModel }}
        - name: model
          persistentVolumeClaim: {claimName: {{ quote .Values.model.claim }}, readOnly: true}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $voters.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $voters.volume.size }}}
