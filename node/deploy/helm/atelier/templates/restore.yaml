{{- if (.Values.restore).from -}}
{{- $restore := .Values.restore -}}
{{- $labels := list . "restore" -}}
{{- /* It is placed like a voter, so that the voter can mount the volume afterwards. */ -}}
{{- $voters := omit .Values.voters "gpus" "antiAffinity" "topologySpreadConstraints" -}}
{{- $pod := list . $voters "restore" -}}
{{- $first := print .Release.Name "-voter-1" -}}
# The claim that the StatefulSet would create for its first pod.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $first }}
  labels: {{- include "atelier.selector" (list . "voter") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "atelier.claimSpec" $voters.volume | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so each upgrade replaces it.
  name: {{ .Release.Name }}-restore-{{ .Release.Revision }}
  labels: {{- include "atelier.labels" $labels | nindent 4 }}
spec:
  # A failure needs a decision, and its log says which.
  backoffLimit: 0
  template:
    metadata: {{- include "atelier.podMetadata" $pod | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "atelier.podSettings" $pod | nindent 6 }}
      containers:
        - name: atelierd
          command:
            - atelierd
            - restore
            - --from
            - {{ quote $restore.from }}
            {{- if $restore.identitySecret }}
            - --identity
            - /etc/identity/backup.key
            {{- end }}
            {{- include "atelier.items" $restore.flags | indent 12 }}
          {{- include "atelier.containerSettings" (list . $voters) | nindent 10 }}
          {{- $env := include "atelier.voterEnv" . | replace "$(POD_NAME)" $first }}
          {{- include "atelier.env" (list $env $voters) | nindent 10 }}
          volumeMounts:
            {{- include "atelier.voterMounts" . | nindent 12 }}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /etc/identity, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $first }}}
        {{- include "atelier.voterVolumes" . | nindent 8 }}
        {{- with $restore.identitySecret }}
        - name: identity
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
{{- end }}
