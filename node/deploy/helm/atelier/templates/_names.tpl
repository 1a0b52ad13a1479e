{{/* The next two take (list $ COMPONENT). */}}
{{- define "atelier.selector" -}}
app.kubernetes.io/name: atelier
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "atelier.labels" -}}
{{ include "atelier.selector" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
helm.sh/chart: atelier-{{ (first .).Chart.Version }}
{{- end }}

{{- define "atelier.votersSecret" -}}
{{ .Values.secrets.voters | default (print .Release.Name "-voters") }}
{{- end }}

{{- define "atelier.tokenSecret" -}}
{{ .Values.secrets.token | default (print .Release.Name "-token") }}
{{- end }}

{{- define "atelier.kedaSecret" -}}
{{ .Values.keda.secret | default (print .Release.Name "-keda") }}
{{- end }}

{{/* The value of engine.model, or nothing. */}}
{{- define "atelier.model" -}}
{{ if .Values.model.claim }}/models{{ else }}{{ .Values.model.id }}{{ end }}
{{- end }}
