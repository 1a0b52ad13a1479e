{{- if not (.Values.restore).from -}}
{{- $voter := list . "voter" -}}
{{- $voters := .Values.voters -}}
{{- $pod := list . $voters "voter" -}}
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
    metadata: {{- include "atelier.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "atelier.podSettings" $pod | nindent 6 }}
      containers:
        - name: atelierd
          command:
            - atelierd
            - start
            {{- if $voters.rejoin }}
            - --join=https://{{ .Release.Name }}:7861
            - --promote
            {{- end }}
          {{- include "atelier.containerSettings" (list . $voters) | nindent 10 }}
          ports:
            - {name: http, containerPort: 7860}
            - {name: grpc, containerPort: 7861}
          {{- include "atelier.probes" "HTTPS" | nindent 10 }}
          {{- $name := "- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}" }}
          {{- $env := printf "%s\n%s" $name (include "atelier.voterEnv" .) }}
          {{- include "atelier.env" (list $env $voters) | nindent 10 }}
          volumeMounts: {{- include "atelier.voterMounts" . | nindent 12 }}
      volumes: {{- include "atelier.voterVolumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "atelier.claimSpec" $voters.volume | nindent 8 }}
{{- end }}
