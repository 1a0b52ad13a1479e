{{- if (.Values.podMonitor).enabled -}}
{{- $voter := list . "voter" -}}
{{- $monitor := .Values.podMonitor -}}
{{- $secret := $monitor.secret | default (print .Release.Name "-prometheus") | quote -}}
# Voters also report on the workers.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-voter
  labels: {{ merge (dict) ($monitor.labels | default dict) (include "atelier.labels" $voter | fromYaml) | toJson }}
spec:
  selector:
    matchLabels: {{- include "atelier.selector" $voter | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      scheme: https
      interval: 10s
      authorization:
        credentials: {name: {{ $secret }}, key: token}
      tlsConfig:
        # Prometheus dials the pod's IP address. Every certificate of `cluster init` has this name.
        serverName: localhost
        ca:
          secret: {name: {{ $secret }}, key: ca.pem}
      relabelings:
        # The alert rules and the dashboard select this job.
        - {action: replace, targetLabel: job, replacement: atelier}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
