{{/* What voters and workers share. Each template takes (list $ .Values.voters) or the same for workers. */}}

{{- define "atelier.podSettings" -}}
{{- $role := last . -}}
# Otherwise a Service's ATELIER_* variables would be rejected as unknown keys.
enableServiceLinks: false
automountServiceAccountToken: false
# Shutdown takes a few seconds, plus shutdown.pause_ms and shutdown.hold_ms.
terminationGracePeriodSeconds: 120
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with $role.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with $role.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $role.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "atelier.containerSettings" -}}
{{- $role := last . -}}
{{- $implied := dict -}}
{{- if $role.gpus -}}
{{- $_ := set $implied "limits" (dict "nvidia.com/gpu" $role.gpus) -}}
{{- end -}}
{{- /* The scheduler does not count an emptyDir's sizeLimit. */ -}}
{{- if eq (get $role.volume "kind") "emptyDir" -}}
{{- $_ := set $implied "requests" (dict "ephemeral-storage" $role.volume.size) -}}
{{- end -}}
image: {{ quote $role.image }}
resources: {{ mergeOverwrite $implied ($role.resources | deepCopy) | toJson }}
securityContext:
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
ports:
  - {name: http, containerPort: 7860}
  - {name: grpc, containerPort: 7861}
# Allows an hour to fetch and load a large model, and to reach a quorum.
startupProbe:
  httpGet: {path: /startupz, port: http, scheme: HTTPS}
  periodSeconds: 5
  failureThreshold: 720
livenessProbe:
  httpGet: {path: /livez, port: http, scheme: HTTPS}
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: http, scheme: HTTPS}
  periodSeconds: 5
  timeoutSeconds: 5
{{- end }}

{{- define "atelier.env" -}}
{{- $secret := include "atelier.tokenSecret" (first .) | quote -}}
- name: ATELIER_CLUSTER_TOKEN
  valueFrom:
    secretKeyRef: {name: {{ $secret }}, key: cluster_token}
- name: ATELIER_CLUSTER_TOKEN_SECONDARY
  valueFrom:
    secretKeyRef: {name: {{ $secret }}, key: cluster_token_secondary, optional: true}
- {name: ATELIER_DATA, value: /var/lib/atelier}
- {name: ATELIER_LISTEN_HTTP, value: "0.0.0.0:7860"}
- {name: ATELIER_LISTEN_GRPC, value: "0.0.0.0:7861"}
# Keeps downloads on the volume, whose size is known.
- {name: HF_HOME, value: /var/lib/atelier/huggingface}
{{- range (last .).env }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "atelier.engineEnv" -}}
# With GPUs, fail instead of falling back to the CPU.
- {name: ATELIER_ENGINE_BACKEND, value: {{ if (last .).gpus }}cuda{{ else }}cpu{{ end }}}
{{- with include "atelier.model" (first .) }}
- {name: ATELIER_ENGINE_MODEL, value: {{ quote . }}}
{{- end }}
{{- end }}
