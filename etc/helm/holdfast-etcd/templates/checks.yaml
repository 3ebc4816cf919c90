{{- /* Makes no object. Refuses values that cannot work, and upgrades that harm a cluster. */}}
{{- $name := include "holdfast-etcd.name" . }}
{{- $namespace := .Release.Namespace }}

{{- if not .Values.config.vault.url }}
{{- fail "set config.vault.url to the vault's address, s3://bucket/prefix" }}
{{- end }}
{{- /* A StatefulSet adds 11 characters to its name for a label, which may have 63. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
{{- fail (print "choose another name for the release: " $name " must begin with a letter, "
  "have no dot, and be at most 52 characters long") }}
{{- end }}
{{- range list "listen" "stateDirectory" }}
{{- if hasKey $.Values.config . }}
{{- fail (printf "remove config.%s: the chart sets it" .) }}
{{- end }}
{{- end }}
{{- range concat (include "holdfast-etcd.flags" . | fromYaml | keys) (list "name") }}
{{- if hasKey ($.Values.flags | default dict) . }}
{{- fail (printf "remove flags.%s: the chart sets it" .) }}
{{- end }}
{{- end }}
{{- if and (.Values.restoreFrom).url (.Values.restoreFrom).file }}
{{- fail "set restoreFrom.url or restoreFrom.file, not both" }}
{{- end }}
{{- if and (.Values.server).image (.Values.config.run).serverBinary }}
{{- fail "set server.image or config.run.serverBinary, not both" }}
{{- end }}
{{- /* To `helm template`, every upgrade is an installation. */}}
{{- $isFirst := and .Release.IsInstall (include "holdfast-etcd.seesCluster" .) }}
{{- if and (.Values.restoreFrom).claim $isFirst (gt (int .Values.replicas) 1) }}
{{- fail "restoreFrom.claim needs replicas=1; raise it once the member serves" }}
{{- end }}
{{- if values .Values.tls.secrets | compact }}
{{- range include "holdfast-etcd.certificates" . | fromYaml | keys | sortAlpha }}
{{- if not (get $.Values.tls.secrets .) }}
{{- fail (printf "set tls.secrets.%s too: the chart makes all certificates or none" .) }}
{{- end }}
{{- end }}
{{- else if and .Values.tls.enabled (not (include "holdfast-etcd.seesCluster" .)) }}
{{- fail (print "name your certificates in tls.secrets: without a cluster to ask, each rendering "
  "would have new CAs, which lock out the members. For a trial, use --dry-run=server") }}
{{- end }}

{{- /* `lookup` finds nothing without a cluster, so `helm template` skips the rest. */}}
{{- $keys := lookup "v1" "Secret" $namespace .Values.keysSecret }}
{{- $seesNamespace := lookup "v1" "ConfigMap" $namespace "kube-root-ca.crt" }}
{{- if and $seesNamespace .Release.IsInstall .Values.createVault (not $keys) }}
{{- fail (print "create the Secret first: kubectl -n " $namespace " create secret generic "
  .Values.keysSecret " --from-file=encryption.yaml --from-file=agent.env") }}
{{- end }}
{{- if and $keys .Values.auth.enabled (not (dig "data" "root-password" "" $keys)) }}
{{- fail (print "auth.enabled needs the key root-password in the Secret " .Values.keysSecret) }}
{{- end }}

{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- with $set }}
{{- $new := include "holdfast-etcd.peerUrl" $ }}
{{- $old := dig "metadata" "annotations" "holdfast/peer-url" $new . }}
{{- if ne $old $new }}
{{- fail (print "the members know each other as " $old ", so tls.enabled and clusterDomain "
  "cannot change; install another release with restoreFrom") }}
{{- end }}
{{- /* The first chart left this field to its default, which a server-side apply cannot remove. */}}
{{- $isDefault := and .spec.updateStrategy.rollingUpdate
  (not (hasKey .spec.template.metadata.labels "holdfast-revision")) }}
{{- if and $isDefault (include "holdfast-etcd.guarded" $) }}
{{- fail (print "rollout.guarded needs one change first, which restarts no member:\n"
  "  kubectl -n " $namespace " patch statefulset " $name
  ` -p '{"spec":{"updateStrategy":{"rollingUpdate":null}}}'`) }}
{{- end }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- $size := $claim.resources.requests.storage }}
{{- $has := include "holdfast-etcd.bytes" $size | int64 }}
{{- $wants := include "holdfast-etcd.bytes" $.Values.storage.size | int64 }}
{{- if lt $wants $has }}
{{- fail (print "a claim cannot shrink: set storage.size to " $size
  ", or install another release with restoreFrom") }}
{{- else if gt $wants $has }}
{{- $claims := list }}
{{- range until (int .spec.replicas) }}
{{- $claims = append $claims (printf "data-%s-%d" $name .) }}
{{- end }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $.Values.storage.size))) }}
{{- fail (print "a StatefulSet cannot change storage.size from " $size ". Grow the claims, delete "
  "the StatefulSet without its pods, and repeat this upgrade. The members keep serving:\n"
  "  kubectl -n " $namespace " patch pvc " (join " " $claims) " -p '" (toJson $patch) "'\n"
  "  kubectl -n " $namespace " delete statefulset " $name " --cascade=orphan") }}
{{- end }}
{{- $class := $claim.storageClassName | default "" }}
{{- if ne $class ($.Values.storage.className | default "") }}
{{- fail (print "a claim cannot change its class: set storage.className to " (quote $class)
  ", or install another release with restoreFrom") }}
{{- end }}
{{- range untilStep (int $.Values.replicas) (int .spec.replicas) 1 | reverse }}
{{- $pod := printf "%s-%d" $name . }}
{{- range lookup "v1" "Pod" $namespace $pod | dig "status" "conditions" list }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (print $pod " still serves. Before you lower replicas, run `kubectl -n " $namespace
  " exec " $pod " -- holdfast member leave`, and wait until the pod is not ready") }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
Kubernetes restarts the pods from the highest number down, and waits only for those that it has
passed. So it would stop a member that serves while a lower one is down.
*/}}
{{- if not (include "holdfast-etcd.guarded" .) }}
{{- $revision := include "holdfast-etcd.revision" . }}
{{- $down := list }}
{{- range until (min .Values.replicas (dig "spec" "replicas" .Values.replicas $set) | int) }}
{{- $podName := printf "%s-%d" $name . }}
{{- $pod := lookup "v1" "Pod" $namespace $podName }}
{{- $serves := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $serves = or $serves (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if or (not $serves) (dig "metadata" "deletionTimestamp" "" $pod) }}
{{- $down = append $down $podName }}
{{- else if and $down (ne (dig "metadata" "labels" "holdfast-revision" "" $pod) $revision) }}
{{- fail (print (first $down) " is not ready, and this upgrade would stop " $podName " too. Mend "
  (first $down) " first. If that takes this upgrade, add --set rollout.guarded=true, and then run "
  "`kubectl -n " $namespace " delete pod " (join " " $down) "`") }}
{{- end }}
{{- end }}
{{- end }}
