{{/*
What voters and workers share. Each template takes (list $ .Values.voters) or the same for workers.
`helm upgrade --reuse-values` omits values that an older chart lacked, so those may be missing.
*/}}

{{/* Takes the component as a third item. */}}
{{- define "atelier.podMetadata" -}}
{{- $role := index . 1 -}}
labels:
  {{- include "atelier.selector" . | nindent 2 }}
  {{- range $key, $value := $role.podLabels }}
  {{ quote $key }}: {{ quote $value }}
  {{- end }}
{{- with $role.podAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the component as a third item. */}}
{{- define "atelier.podSettings" -}}
{{- $role := index . 1 -}}
{{- $user := (first .).Values.userId | default 1000 -}}
{{- $selector := dict "matchLabels" (include "atelier.selector" . | fromYaml) -}}
enableServiceLinks: false
automountServiceAccountToken: false
# Shutdown takes a few seconds, plus shutdown.pause_ms and shutdown.hold_ms. A voter also waits
# for ComfyUI's clients, up to shutdown.sockets_ms.
terminationGracePeriodSeconds: {{ eq (last .) "voter" | ternary 420 120 }}
securityContext:
  runAsNonRoot: true
  {{- if ne (toString $user) "auto" }}
  runAsUser: {{ int64 $user }}
  runAsGroup: {{ int64 $user }}
  fsGroup: {{ int64 $user }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key := list "serviceAccountName" "runtimeClassName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $role $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- $affinity := $role.affinity | default dict | deepCopy }}
{{- if $role.antiAffinity }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $key (append (get $anti $key | default list) $term)) }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- with $role.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  - {{ if .labelSelector }}{{ toJson . }}{{ else }}{{ set (deepCopy .) "labelSelector" $selector | toJson }}{{ end }}
  {{- end }}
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
{{- $_ := set $implied "requests" (dict "ephemeral-storage" (include "atelier.diskRequest" $role.volume)) -}}
{{- end -}}
image: {{ quote $role.image }}
resources: {{ mergeOverwrite $implied ($role.resources | deepCopy) | toJson }}
securityContext: {{- include "atelier.restrictions" . | nindent 2 }}
{{- end }}

{{/* The securityContext of every container. */}}
{{- define "atelier.restrictions" -}}
allowPrivilegeEscalation: false
capabilities: {drop: [ALL]}
{{- end }}

{{/* Takes workers.volume. The default holds one version of Z-Image-Turbo, and fits a 100 GB machine of GKE. */}}
{{- define "atelier.diskRequest" -}}
{{- $isSmall := lt (include "atelier.mebibytes" .size | int) (mul 36 1024) -}}
{{ .request | default (ternary .size "36Gi" $isSmall) }}
{{- end }}

{{- define "atelier.mebibytes" -}}
{{- $units := dict "M" 1000000 "G" 1000000000 "T" 1000000000000 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{ div (mul (regexFind "[0-9]+" .) (get $units (regexFind "[MGT]i?" .))) 1048576 }}
{{- end }}

{{/* Takes the scheme. */}}
{{- define "atelier.probes" -}}
# Allows an hour to fetch and load a large model, and to reach a quorum.
startupProbe:
  httpGet: {path: /startupz, port: http, scheme: {{ . }}}
  periodSeconds: 5
  failureThreshold: 720
livenessProbe:
  httpGet: {path: /livez, port: http, scheme: {{ . }}}
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: http, scheme: {{ . }}}
  periodSeconds: 5
  timeoutSeconds: 5
{{- end }}

{{/*
Takes (list VARIABLES ROLE), where VARIABLES is a YAML list. The role's `env` replaces variables of
the same name, because server-side apply rejects duplicates.
*/}}
{{- define "atelier.env" -}}
{{- $own := dict -}}
{{- range (last .).env }}{{ $_ := set $own .name . }}{{ end -}}
{{- $common := list
  (dict "name" "ATELIER_DATA" "value" "/var/lib/atelier")
  (dict "name" "ATELIER_LISTEN_HTTP" "value" "[::]:7860")
  (dict "name" "HOME" "value" "/var/lib/atelier")
  (dict "name" "HF_HOME" "value" "/var/lib/atelier/huggingface") -}}
env:
  {{- range concat (first . | fromYamlArray) $common }}
  {{- if not (hasKey $own .name) }}
  - {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- range (last .).env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* Takes $. */}}
{{- define "atelier.tokenEnv" -}}
{{- $secret := include "atelier.tokenSecret" . | quote -}}
- name: ATELIER_CLUSTER_TOKEN
  valueFrom:
    secretKeyRef: {name: {{ $secret }}, key: cluster_token}
- name: ATELIER_CLUSTER_TOKEN_SECONDARY
  valueFrom:
    secretKeyRef: {name: {{ $secret }}, key: cluster_token_secondary, optional: true}
{{- end }}

{{/* Takes the name of a Secret. */}}
{{- define "atelier.workerTokenEnv" -}}
- {name: ATELIER_WORKER_TOKEN, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: token}}}
{{- end }}

{{- define "atelier.engineEnv" -}}
# With GPUs, fail instead of falling back to the CPU.
- {name: ATELIER_ENGINE_BACKEND, value: {{ if (last .).gpus }}cuda{{ else }}cpu{{ end }}}
{{- with include "atelier.model" (first .) }}
- {name: ATELIER_ENGINE_MODEL, value: {{ quote . }}}
{{- end }}
{{- end }}

{{/* Takes a list of objects, and continues a YAML list with them. */}}
{{- define "atelier.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}
