{{- /* Rules that span several values, with clearer messages than the schema could give. */ -}}
{{- $values := .Values -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) -}}
{{- fail "the release name becomes a host name: use at most 40 letters, digits or -, starting with a letter" -}}
{{- end -}}
{{- if and $values.model.id $values.model.claim -}}
{{- fail "model.id and model.claim are both set; set only one" -}}
{{- end -}}
{{- if and $values.voters.engine (not (include "atelier.model" .)) -}}
{{- fail "voters.engine needs model.id or model.claim" -}}
{{- end -}}
{{- if and $values.voters.gpus (not $values.voters.engine) -}}
{{- fail "voters.gpus needs voters.engine" -}}
{{- end -}}
{{- if and $values.workers.volume.storageClass (eq $values.workers.volume.kind "emptyDir") -}}
{{- fail "workers.volume.storageClass needs workers.volume.kind=ephemeral" -}}
{{- end -}}
{{- with $values.workers.volume -}}
{{- if and .request (ne .kind "emptyDir") -}}
{{- fail "workers.volume.request needs workers.volume.kind=emptyDir" -}}
{{- end -}}
{{- if and .request (gt (include "atelier.mebibytes" .request | int) (include "atelier.mebibytes" .size | int)) -}}
{{- fail "workers.volume.request is greater than workers.volume.size" -}}
{{- end -}}
{{- end -}}
{{- $roles := pick $values "voters" "workers" -}}
{{- range $name, $pool := $values.pools }}{{ $_ := set $roles (print "pools." $name) $pool }}{{ end -}}
{{- range $name, $role := $roles -}}
{{- range $key, $_ := include "atelier.selector" (list $ $name) | fromYaml -}}
{{- if hasKey ($role.podLabels | default dict) $key -}}
{{- fail (printf "%s.podLabels cannot change %s, by which the chart selects its pods" $name $key) -}}
{{- end -}}
{{- end -}}
{{- $seen := dict -}}
{{- range $role.env -}}
{{- if hasKey $seen .name -}}
{{- fail (printf "%s.env sets %s twice" $name .name) -}}
{{- end -}}
{{- $_ := set $seen .name true -}}
{{- end -}}
{{- range $role.extraVolumes -}}
{{- if has .name (list "data" "config" "storage" "model" "identity") -}}
{{- fail (printf "%s.extraVolumes: the chart has a volume named %s; choose another name" $name .name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and ($values.backup).recipients (not $values.storage.url) -}}
{{- fail "backup.recipients needs storage.url" -}}
{{- end -}}
{{- if gt (int $values.keda.minReplicas) (int $values.keda.maxReplicas) -}}
{{- fail "keda.minReplicas is greater than keda.maxReplicas" -}}
{{- end -}}
{{- with $values.storage -}}
{{- if and .url (eq .credentials "keys") (not .secret) -}}
{{- fail "storage.url needs storage.secret, or storage.credentials=instance" -}}
{{- end -}}
{{- if and .secret (eq .credentials "instance") -}}
{{- fail "storage.secret is not used with storage.credentials=instance; set only one" -}}
{{- end -}}
{{- if and (not .url) (or .secret .endpoint) -}}
{{- fail "storage.secret and storage.endpoint need storage.url" -}}
{{- end -}}
{{- end -}}

{{- /* `lookup` finds nothing without a cluster, or if the object is created later. */ -}}
{{- if ($values.restore).from -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-voter") -}}
{{- fail "restore.from would stop the voters of this release; run `helm uninstall` first" -}}
{{- end -}}
{{- range untilStep 2 (add1 $values.voters.replicas | int) 1 -}}
{{- $claim := printf "data-%s-voter-%d" $.Release.Name . -}}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim -}}
{{- fail (printf "a restore needs empty voters; delete the claim %s first" $claim) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $name := include "atelier.votersSecret" . -}}
{{- with (lookup "v1" "Secret" .Release.Namespace $name).data -}}
{{- $files := . -}}
{{- range list "ca.key" "admin.key" -}}
{{- if hasKey $files . -}}
{{- fail (printf "the Secret %s contains %s; create it again without that file" $name .) -}}
{{- end -}}
{{- end -}}
{{- range $id := untilStep 1 (add1 $values.voters.replicas | int) 1 -}}
{{- range list "ca.pem" (printf "peer-%d.toml" $id) (printf "peer-%d.pem" $id) (printf "peer-%d.key" $id) -}}
{{- if not (hasKey $files .) -}}
{{- fail (printf "the Secret %s lacks %s; check it and voters.replicas" $name .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
