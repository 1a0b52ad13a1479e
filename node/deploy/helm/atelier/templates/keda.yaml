{{- if and .Values.keda.enabled (not (.Values.restore).from) -}}
{{- $worker := list . "worker" -}}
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
{{- /* The empty name stands for the image workers. */}}
{{- range $pool := prepend (keys (.Values.pools | default dict) | sortAlpha) "" }}
{{- $component := "worker" }}
{{- $keda := $.Values.keda }}
{{- if $pool }}
{{- $component = print "pool-" $pool }}
{{- $keda = mergeOverwrite (omit $keda "slotsPerWorker") (dig $pool "keda" dict $.Values.pools) }}
{{- if gt (int $keda.minReplicas) (int $keda.maxReplicas) }}
{{- fail (printf "pools.%s: keda.minReplicas is greater than keda.maxReplicas" $pool) }}
{{- end }}
{{- end }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{- include "atelier.labels" (list $ $component) | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ $.Release.Name }}-{{ $component }}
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
        url: https://{{ $.Release.Name }}.{{ $.Release.Namespace }}.svc:7860/api/v1/scaling{{ with $pool }}?pool={{ . }}{{ end }}
        format: json
        # A GJSON path that finds nothing in a stale signal. KEDA then keeps the number of workers.
        valueLocation: '[@this].#(stale==~false).ephemeral_slots_needed'
        targetValue: {{ $keda.slotsPerWorker | default ($pool | empty | ternary (max 1 $.Values.workers.gpus) 1) | quote }}
        # Since 2.18, KEDA ignores `ca` without the mode tls, and that mode requires a client
        # certificate. Atelier's HTTP port never asks for it.
        authMode: bearer,tls
      authenticationRef:
        name: {{ $.Release.Name }}-worker
{{- end }}
{{- end }}
