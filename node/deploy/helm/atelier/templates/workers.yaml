{{- if not (.Values.restore).from -}}
{{- $worker := list . "worker" -}}
{{- $workers := .Values.workers -}}
{{- $role := list . $workers -}}
{{- $pod := list . $workers "worker" -}}
{{- $token := .Values.secrets.workerToken -}}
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
  # A surge would need spare GPUs.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 25%}
  # As long as the startup probe allows.
  progressDeadlineSeconds: 3600
  selector:
    matchLabels: {{- include "atelier.selector" $worker | nindent 6 }}
  template:
    metadata: {{- include "atelier.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "atelier.podSettings" $pod | nindent 6 }}
      containers:
        - name: atelierd
          command:
            - atelierd
            {{- if $token }}
            - worker
            {{- else }}
            - start
            - --ephemeral
            - --join=https://{{ .Release.Name }}:7861
            {{- end }}
            {{- with $workers.region }}
            - --region={{ . }}
            {{- end }}
          {{- include "atelier.containerSettings" $role | nindent 10 }}
          ports:
            - {name: http, containerPort: 7860}
          {{- /* A worker token gives no certificate. */}}
          {{- include "atelier.probes" (empty $token | ternary "HTTPS" "HTTP") | nindent 10 }}
          {{- $credential := include "atelier.tokenEnv" . }}
          {{- with $token }}
          {{- $credential = include "atelier.workerTokenEnv" . }}
          {{- end }}
          {{- $env := printf "%s\n%s" $credential (include "atelier.engineEnv" $role) }}
          {{- include "atelier.env" (list $env $workers) | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/atelier}
            {{- if .Values.model.claim }}
            - {name: model, mountPath: /models, readOnly: true}
            {{- end }}
            {{- include "atelier.items" $workers.extraVolumeMounts | indent 12 }}
      volumes:
        - name: data
          {{- if eq $workers.volume.kind "emptyDir" }}
          emptyDir: {sizeLimit: {{ $workers.volume.size }}}
          {{- else }}
          ephemeral:
            volumeClaimTemplate:
              spec: {{- include "atelier.claimSpec" $workers.volume | nindent 16 }}
          {{- end }}
        {{- with .Values.model.claim }}
        - name: model
          persistentVolumeClaim: {claimName: {{ quote . }}, readOnly: true}
        {{- end }}
        {{- include "atelier.items" $workers.extraVolumes | indent 8 }}
{{- end }}
