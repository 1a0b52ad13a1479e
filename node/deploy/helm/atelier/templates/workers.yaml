{{- $worker := list . "worker" -}}
{{- $workers := .Values.workers -}}
{{- $role := list . $workers -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-worker
  labels: {{- include "atelier.labels" $worker | nindent 4 }}
spec:
  {{- /* With KEDA, an upgrade must not reset the number. */}}
  {{- if not .Values.keda.enabled }}
  replicas: {{ $workers.replicas }}
  {{- end }}
  # A surge would need spare GPUs, and could exceed the limit of members.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 25%}
  # As long as the startup probe allows.
  progressDeadlineSeconds: 3600
  selector:
    matchLabels: {{- include "atelier.selector" $worker | nindent 6 }}
  template:
    metadata:
      labels: {{- include "atelier.selector" $worker | nindent 8 }}
      {{- with $workers.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "atelier.podSettings" $role | nindent 6 }}
      containers:
        - name: atelierd
          command:
            - atelierd
            - start
            - --ephemeral
            - --join=https://{{ .Release.Name }}:7861
            {{- with $workers.region }}
            - --region={{ . }}
            {{- end }}
          {{- include "atelier.containerSettings" $role | nindent 10 }}
          env:
            {{- include "atelier.engineEnv" $role | nindent 12 }}
            {{- include "atelier.env" $role | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/atelier}
            {{- if .Values.model.claim }}
            - {name: model, mountPath: /models, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          {{- if eq $workers.volume.kind "emptyDir" }}
          emptyDir: {sizeLimit: {{ $workers.volume.size }}}
          {{- else }}
          ephemeral:
            volumeClaimTemplate:
              spec:
                accessModes: [ReadWriteOnce]
                {{- with $workers.volume.storageClass }}
                storageClassName: {{ quote . }}
                {{- end }}
                resources:
                  requests: {storage: {{ $workers.volume.size }}}
          {{- end }}
        {{- with .Values.model.claim }}
        - name: model
          persistentVolumeClaim: {claimName: {{ quote . }}, readOnly: true}
        {{- end }}
