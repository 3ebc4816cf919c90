{{- define "holdfast-etcd.name" -}}
{{ .Release.Name }}{{ if not (contains "etcd" .Release.Name) }}-etcd{{ end }}
{{- end }}

{{- define "holdfast-etcd.labels" -}}
app.kubernetes.io/name: holdfast-etcd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "holdfast-etcd.selector" -}}
{{ include "holdfast-etcd.labels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/*
Merges a list of maps into one whose values are texts; the last map wins. `toString` would write
a large number with an exponent.
*/}}
{{- define "holdfast-etcd.texts" -}}
{{- $texts := dict }}
{{- range . }}
{{- range $name, $value := . }}
{{- $_ := set $texts $name (ternary $value (toJson $value) (kindIs "string" $value)) }}
{{- end }}
{{- end }}
{{- toYaml $texts }}
{{- end }}

{{- define "holdfast-etcd.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{/* The DNS domain in which each pod has its name. */}}
{{- define "holdfast-etcd.domain" -}}
{{- $name := include "holdfast-etcd.name" . -}}
{{ $name }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* A member's peer URL, with * for the pod's name. */}}
{{- define "holdfast-etcd.peerUrl" -}}
{{ include "holdfast-etcd.scheme" . }}://*.{{ include "holdfast-etcd.domain" . }}:2380
{{- end }}

{{/* The Secrets that a member mounts, by their folders below /etc/tls. */}}
{{- define "holdfast-etcd.certificates" -}}
{{- if .Values.tls.enabled }}
{{- range list "server" "peer" (ternary "root" "" .Values.tls.clientCertificates) | compact }}
{{- $made := print (include "holdfast-etcd.name" $) "-" . }}
{{ . }}: {{ get $.Values.tls.secrets . | default $made | quote }}
{{- end }}
{{- end }}
{{- end }}

{{/* How the agent and `holdfast ctl` reach the member, as the section `etcd` of agent.yaml. */}}
{{- define "holdfast-etcd.connection" -}}
endpoints: ["{{ include "holdfast-etcd.scheme" . }}://localhost:2379"]
{{- if .Values.tls.enabled }}
caFile: /etc/tls/server/ca.crt
{{- end }}
{{- if and .Values.tls.enabled .Values.tls.clientCertificates }}
certFile: /etc/tls/root/tls.crt
keyFile: /etc/tls/root/tls.key
{{- else if .Values.auth.enabled }}
user: root
passwordFile: root-password
{{- end }}
{{- end }}

{{- define "holdfast-etcd.config" -}}
{{- $run := dict "installation" (print .Release.Namespace "/" .Release.Name) }}
{{- if .Values.auth.enabled }}
{{- $_ := set $run "rootPasswordFile" "root-password" }}
{{- end }}
{{- if (.Values.server).image }}
{{- $_ := set $run "serverBinary" "/holdfast-server/etcd" }}
{{- end }}
{{- with .Values.restoreFrom }}
{{- $onClaim := dict "file" (print "/restore/" .file | clean) }}
{{- $_ := set $run "restoreFrom" (ternary $onClaim . (hasKey . "claim")) }}
{{- end }}
{{- $etcd := include "holdfast-etcd.connection" . | fromYaml }}
{{- $own := dict "etcd" $etcd "run" $run "stateDirectory" "/data/agent" "listen" "0.0.0.0:9979" }}
{{- $config := mergeOverwrite $own (deepCopy .Values.config) }}
{{- /* Helm drops a value that is null, but the agent takes a missing section for on. */}}
{{- range list "revisionLog" "drill" }}
{{- if not (hasKey $config .) }}{{ $_ := set $config . nil }}{{ end }}
{{- end }}
{{- toYaml $config }}
{{- end }}

{{/* The flags that follow from the chart's other values. */}}
{{- define "holdfast-etcd.flags" -}}
{{- $name := include "holdfast-etcd.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $name . }}
{{- $url := include "holdfast-etcd.peerUrl" $ | replace "*" $pod }}
{{- $members = append $members (print $pod "=" $url) }}
{{- end -}}
initial-cluster: {{ join "," $members }}
data-dir: /data/etcd
listen-metrics-urls: http://0.0.0.0:2381
{{- if .Values.tls.enabled }}
cert-file: /etc/tls/server/tls.crt
key-file: /etc/tls/server/tls.key
{{- if .Values.tls.clientCertificates }}
trusted-ca-file: /etc/tls/server/ca.crt
client-cert-auth: true
{{- end }}
peer-cert-file: /etc/tls/peer/tls.crt
peer-key-file: /etc/tls/peer/tls.key
peer-trusted-ca-file: /etc/tls/peer/ca.crt
peer-client-cert-auth: true
# DNS learns a pod's new address late, so a peer is checked by its name instead. That also keeps
# clients out if one CA signs both. All members share one certificate, so any member's name will do.
peer-skip-client-san-verification: true
peer-cert-allowed-hostname: {{ $name }}-0.{{ include "holdfast-etcd.domain" . }}
{{- end }}
{{- end }}

{{- define "holdfast-etcd.antiAffinity" -}}
{{- $members := dict "matchLabels" (include "holdfast-etcd.selector" . | fromYaml) }}
{{- $node := dict "labelSelector" $members "topologyKey" "kubernetes.io/hostname" }}
{{- $zone := dict "labelSelector" $members "topologyKey" "topology.kubernetes.io/zone" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  - {weight: 100, podAffinityTerm: {{ toJson $node }}}
  - {weight: 100, podAffinityTerm: {{ toJson $zone }}}
{{- if eq .Values.spread "required" }}
requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $node }}]
{{- end }}
{{- end }}

{{/* What the members' pods and the Job's pod have in common. */}}
{{- define "holdfast-etcd.pod" -}}
automountServiceAccountToken: false
# The variables for a Service called etcd would look like etcd's own settings.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.serviceAccount.name }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- include "holdfast-etcd.texts" (list .) | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The same for their containers. */}}
{{- define "holdfast-etcd.container" -}}
image: "{{ required `set image.repository: no registry has this image, so push it to one of yours, as docs/guide/install.md shows` .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
{{ include "holdfast-etcd.confined" . }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
{{- end }}

{{/* What containers of every image have in common. */}}
{{- define "holdfast-etcd.confined" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- define "holdfast-etcd.hasStatePort" -}}
{{ if or (.Values.server).image (.Values.config.run).serverBinary }}true{{ end }}
{{- end }}

{{/* Empty under `helm template` and Argo CD. A cluster answers with a list, even an empty one. */}}
{{- define "holdfast-etcd.seesCluster" -}}
{{ if lookup "v1" "Service" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* Not empty if the pod of rollout.yaml restarts the members, instead of Kubernetes. */}}
{{- define "holdfast-etcd.guarded" -}}
{{- $wanted := or (.Values.rollout).guarded (not (include "holdfast-etcd.seesCluster" .)) -}}
{{ if and $wanted (gt (int .Values.replicas) 1) }}true{{ end }}
{{- end }}

{{/* A quantity in bytes. The API server rewrites 1.5Gi as 1536Mi, so texts cannot be compared. */}}
{{- define "holdfast-etcd.bytes" -}}
{{- $number := regexFind "^[0-9.]+" . }}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15
  "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{ mulf $number (get $units (trimPrefix $number .)) | ceil | int64 }}
{{- end }}
