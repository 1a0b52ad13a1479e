{{- range $name, $pool := (not (.Values.restore).from | ternary .Values.pools dict) }}
{{- if semverCompare "<1.29.0-0" $.Capabilities.KubeVersion.Version }}
{{- fail "pools need Kubernetes 1.29 or later, for sidecar containers" }}
{{- end }}
{{- $component := print "pool-" $name }}
{{- $pod := list $ $pool $component }}
{{- $mounts := $pool.server.volumeMounts | default list }}
{{- if $pool.directory }}
{{- range list "input" "output" "temp" }}
{{- $mounts = append $mounts (dict "name" "files" "subPath" . "mountPath" (print $pool.directory "/" .)) }}
{{- end }}
{{- end }}
{{- $server := deepCopy $pool.server }}
{{- $own := $server.securityContext | default dict }}
{{- /* Kubernetes rejects a privileged container that may not escalate its privileges. */}}
{{- if not $own.privileged }}
{{- $_ := set $server "securityContext" (mergeOverwrite (include "atelier.restrictions" $ | fromYaml) $own) }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{- include "atelier.labels" $pod | nindent 4 }}
spec:
  {{- if not $.Values.keda.enabled }}
  replicas: {{ dig "replicas" 1 $pool }}
  {{- end }}
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 25%}
  progressDeadlineSeconds: 3600
  selector:
    matchLabels: {{- include "atelier.selector" $pod | nindent 6 }}
  template:
    metadata: {{- include "atelier.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "atelier.podSettings" $pod | nindent 6 }}
      # As a sidecar, the server stops only after the worker has finished its job.
      initContainers:
        - {{ merge (dict "name" "server" "restartPolicy" "Always" "volumeMounts" $mounts) $server | toJson }}
      containers:
        - name: atelierd
          command:
            - atelierd
            - worker
            - --upstream={{ $pool.upstream | default "http://127.0.0.1:8188" }}
            - --protocol={{ $pool.protocol | default "comfyui" }}
            - --serves={{ $name }}
            {{- if $pool.directory }}
            - --upstream-dir=/upstream
            {{- end }}
          {{- $role := dict "image" $.Values.voters.image "volume" dict "resources" ($pool.resources | default dict) }}
          {{- include "atelier.containerSettings" (list $role) | nindent 10 }}
          ports:
            - {name: http, containerPort: 7860}
          {{- include "atelier.probes" "HTTP" | nindent 10 }}
          {{- include "atelier.env" (list (include "atelier.workerTokenEnv" $pool.workerToken) $pool) | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/atelier}
            - {name: files, mountPath: /upstream}
      volumes:
        - {name: data, emptyDir: {}}
        - {name: files, emptyDir: {}}
        {{- include "atelier.items" $pool.extraVolumes | indent 8 }}
{{- end }}
