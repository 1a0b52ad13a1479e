{{/* What a voter and the restore Job share. Each template takes $. */}}

{{/* Uses the variable POD_NAME. */}}
{{- define "atelier.voterEnv" -}}
- {name: ATELIER_CONFIG, value: /etc/atelier/$(POD_NAME).toml}
# The rest override the file.
- {name: ATELIER_TLS_CERTIFICATE, value: /etc/atelier/$(POD_NAME).pem}
- {name: ATELIER_TLS_KEY, value: /etc/atelier/$(POD_NAME).key}
- {name: ATELIER_TLS_CA, value: /etc/atelier/ca.pem}
# [::] is IPv4 and IPv6, and also works on a kernel that has only IPv4.
- {name: ATELIER_LISTEN_GRPC, value: "[::]:7861"}
# Lets the Service remove the pod before it stops accepting requests.
- {name: ATELIER_SHUTDOWN_PAUSE_MS, value: "5000"}
- {name: ATELIER_ENGINE_ENABLED, value: {{ quote .Values.voters.engine }}}
{{- if .Values.voters.engine }}
{{ include "atelier.engineEnv" (list . .Values.voters) }}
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
{{- with (.Values.backup).recipients }}
- {name: ATELIER_BACKUP_RECIPIENTS, value: {{ join "," . | quote }}}
{{- end }}
{{ include "atelier.tokenEnv" . }}
{{- end }}

{{- define "atelier.voterMounts" -}}
- {name: data, mountPath: /var/lib/atelier}
- {name: config, mountPath: /etc/atelier, readOnly: true}
{{- if .Values.storage.secret }}
- {name: storage, mountPath: /etc/storage, readOnly: true}
{{- end }}
{{- if and .Values.voters.engine .Values.model.claim }}
- {name: model, mountPath: /models, readOnly: true}
{{- end }}
{{- include "atelier.items" .Values.voters.extraVolumeMounts }}
{{- end }}

{{/* All but `data`. */}}
{{- define "atelier.voterVolumes" -}}
- name: config
  secret:
    secretName: {{ include "atelier.votersSecret" . | quote }}
    # 0440.
    defaultMode: 288
    # Renames each voter's files after its pod.
    items:
      - {key: ca.pem, path: ca.pem}
      {{- range $id := untilStep 1 (add1 .Values.voters.replicas | int) 1 }}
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
{{- if and .Values.voters.engine .Values.model.claim }}
- name: model
  persistentVolumeClaim: {claimName: {{ quote .Values.model.claim }}, readOnly: true}
{{- end }}
{{- include "atelier.items" .Values.voters.extraVolumes }}
{{- end }}

{{/* Takes a role's `volume`. */}}
{{- define "atelier.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}
