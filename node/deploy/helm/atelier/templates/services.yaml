{{- $voter := list . "voter" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-voters
  labels: {{- include "atelier.labels" $voter | nindent 4 }}
spec:
  # Gives each voter a DNS name before it is ready, because readiness needs a quorum.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "atelier.selector" $voter | nindent 4 }}
  ports:
    - {name: grpc, port: 7861}
---
# For clients, and for workers to join through. Workers accept no requests, so they have no Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  labels: {{- include "atelier.labels" $voter | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {{- include "atelier.selector" $voter | nindent 4 }}
  ports:
    - {name: http, port: 7860}
    - {name: grpc, port: 7861}
