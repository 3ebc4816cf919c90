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
{{- if and (.Values.restoreFrom).claim .Release.IsInstall (gt (int .Values.replicas) 1) }}
{{- fail "restoreFrom.claim needs replicas=1; raise it once the member serves" }}
{{- end }}
{{- if values .Values.tls.secrets | compact }}
{{- range include "holdfast-etcd.certificates" . | fromYaml | keys | sortAlpha }}
{{- if not (get $.Values.tls.secrets .) }}
{{- fail (printf "set tls.secrets.%s too: the chart makes all certificates or none" .) }}
{{- end }}
{{- end }}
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

{{- with lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $new := include "holdfast-etcd.peerUrl" $ }}
{{- $old := dig "metadata" "annotations" "holdfast/peer-url" $new . }}
{{- if ne $old $new }}
{{- fail (print "the members know each other as " $old ", so tls.enabled and clusterDomain "
  "cannot change; install another release with restoreFrom") }}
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
