{{- if and .Values.keda.enabled (not (.Values.restore).from) -}}
{{- $worker := list . "worker" -}}
{{- $keda := .Values.keda -}}
{{- $secret := include "atelier.kedaSecret" . | quote -}}
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ .Release.Name }}-worker
  labels: {{- include "atelier.labels" $worker | nindent 4 }}
spec:
  secretTargetRef:
    - {parameter: token, name: {{ $secret }}, key: token}
    - {parameter: ca, name: {{ $secret }}, key: ca.pem}
    - {parameter: cert, name: {{ $secret }}, key: keda.pem}
    - {parameter: key, name: {{ $secret }}, key: keda.key}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ .Release.Name }}-worker
  labels: {{- include "atelier.labels" $worker | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ .Release.Name }}-worker
  minReplicaCount: {{ $keda.minReplicas }}
  maxReplicaCount: {{ $keda.maxReplicas }}
  pollingInterval: {{ $keda.pollingSeconds }}
  # This delays only the step to zero; the window below delays the others.
  cooldownPeriod: {{ $keda.cooldownSeconds }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown:
          stabilizationWindowSeconds: {{ $keda.cooldownSeconds }}
  triggers:
    - type: metrics-api
      # Workers = ephemeral_slots_needed / targetValue, rounded up.
      metricType: AverageValue
      metadata:
        url: https://{{ .Release.Name }}.{{ .Release.Namespace }}.svc:7860/api/v1/scaling
        format: json
        # A GJSON path that finds nothing in a stale signal. KEDA then keeps the number of workers.
        valueLocation: '[@this].#(stale==~false).ephemeral_slots_needed'
        targetValue: {{ $keda.slotsPerWorker | default (max 1 .Values.workers.gpus) | quote }}
        # Since 2.18, KEDA ignores `ca` without the mode tls, and that mode requires a client
        # certificate. Atelier's HTTP port never asks for it.
        authMode: bearer,tls
      authenticationRef:
        name: {{ .Release.Name }}-worker
{{- end }}
