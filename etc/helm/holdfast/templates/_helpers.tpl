{{- define "holdfast.labels" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: agent
{{- end }}

{{/*
`helm upgrade --reuse-values` does not read this chart's values.yaml. So each value that chart 0.1.0
lacks may be missing, and then the pods must stay as that chart made them.
*/}}

{{/* The agent takes `controlPlane: null` for on, so only `controlPlane.enabled` writes that section. */}}
{{- define "holdfast.config" -}}
{{- $config := omit .Values.config "controlPlane" }}
{{- if (.Values.controlPlane | default dict).enabled }}
{{- $section := deepCopy (.Values.config.controlPlane | default dict) }}
{{- $_ := set $config "controlPlane" (set $section "root" "/host") }}
{{- else if .Values.config.controlPlane }}
{{- fail "config.controlPlane needs controlPlane.enabled=true, which mounts the node's files" }}
{{- end }}
{{- /* Helm drops a value that is null, but the agent takes a missing section for on. */}}
{{- range list "revisionLog" "drill" }}
{{- if not (hasKey $config .) }}{{ $_ := set $config . nil }}{{ end }}
{{- end }}
{{- toYaml $config }}
{{- end }}

{{/* The node's folders that are mounted below /host, as a JSON list. */}}
{{- define "holdfast.nodeFolders" -}}
{{- $section := .Values.controlPlane | default dict }}
{{- $usual := list "/etc/kubernetes" "/var/lib/kubelet" "/etc/default" "/etc/systemd/system" }}
{{- ternary ($section.mounts | default $usual | uniq) list (not (not $section.enabled)) | toJson }}
{{- end }}

{{- define "holdfast.dnsPolicy" -}}
{{- $namesService := regexMatch "\\.svc[.:/\"]" (toJson .Values.config) }}
{{- if .Values.dnsPolicy }}
{{- .Values.dnsPolicy }}
{{- else if or $namesService (not (hasKey .Values "dnsPolicy")) -}}
ClusterFirstWithHostNet
{{- else -}}
Default
{{- end }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "holdfast.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.name }}
{{- $account.name }}
{{- else if $account.create }}
{{- .Release.Name }}-agent
{{- end }}
{{- end }}

{{/* Where the node itself reaches an agent that listens on the given address. */}}
{{- define "holdfast.probeHost" -}}
{{- $host := regexReplaceAll ":[0-9]+$" . "" | trimAll "[]" }}
{{- if has $host (list "" "0.0.0.0" "localhost") -}}
127.0.0.1
{{- else if eq $host "::" -}}
::1
{{- else }}
{{- $host }}
{{- end }}
{{- end }}

{{/* The entries of nodeSelector that have a value. */}}
{{- define "holdfast.nodeSelector" -}}
{{- $selector := dict }}
{{- range $label, $value := .Values.nodeSelector }}
{{- if and (not (kindIs "invalid" $value)) (toString $value) }}
{{- $_ := set $selector $label (toString $value) }}
{{- end }}
{{- end }}
{{- toYaml $selector }}
{{- end }}

{{/*
The user's affinity, with `Exists` for each empty entry of nodeSelector. Terms are alternatives, so
each of them gets these expressions.
*/}}
{{- define "holdfast.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- $exists := list }}
{{- range $label, $value := .Values.nodeSelector }}
{{- if eq (toString $value) "" }}
{{- $exists = append $exists (dict "key" $label "operator" "Exists") }}
{{- end }}
{{- end }}
{{- if $exists }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $node := $affinity.nodeAffinity | default dict }}
{{- $terms := (get $node $required | default dict).nodeSelectorTerms | default (list dict) }}
{{- range $terms }}
{{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $exists) }}
{{- end }}
{{- $_ := set $node $required (dict "nodeSelectorTerms" $terms) }}
{{- $_ := set $affinity "nodeAffinity" $node }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}
