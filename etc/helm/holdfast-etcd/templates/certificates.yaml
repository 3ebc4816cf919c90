{{- /*
Peers have a CA of their own, so no client's certificate opens the peer port. A wildcard covers the
members that come later. A certificate is made again only if it is missing or its names change.
*/}}
{{- if and .Values.tls.enabled (not (values .Values.tls.secrets | compact)) }}
{{- $name := include "holdfast-etcd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $stored := (lookup "v1" "Secret" $namespace (print $name "-ca")).data }}
{{- $authorities := dict }}
{{- range list "clients" "peers" }}
{{- if $stored }}
{{- $ca := buildCustomCert (get $stored (print . ".crt")) (get $stored (print . ".key")) }}
{{- $_ := set $authorities . $ca }}
{{- else }}
{{- $_ := set $authorities . (genCA (print $name " " .) 10950) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-ca
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
  annotations:
    # Like the claims, the clients' certificates stay valid for the next installation.
    helm.sh/resource-policy: keep
data:
  {{- range $side, $ca := $authorities }}
  {{ $side }}.crt: {{ b64enc $ca.Cert }}
  {{ $side }}.key: {{ b64enc $ca.Key }}
  {{- end }}

{{- $members := print "*." (include "holdfast-etcd.domain" .) }}
{{- $service := print $name "." $namespace }}
{{- $servers := concat (.Values.tls.extraNames | default list) (list "localhost" $name $service
  (print $service ".svc") (print $service ".svc." .Values.clusterDomain)
  $members (trimSuffix (print "." .Values.clusterDomain) $members)) }}
{{- $roles := dict "server" $servers "peer" (list $members) "root" list "client" list
  "json-client" (list "json-client.invalid") }}
{{- range $role, $names := $roles }}
{{- $old := lookup "v1" "Secret" $namespace (print $name "-" $role) }}
{{- if and $old (not $stored) }}
{{- fail (print "the Secret " $name "-ca is missing, and a new CA would lock out the members and "
  "their clients; put it back, or name copies of the certificates in tls.secrets") }}
{{- end }}
{{- $data := $old.data }}
{{- if or (not $old) (ne (dig "metadata" "annotations" "holdfast/names" "" $old) (toJson $names)) }}
{{- $ca := get $authorities (ternary "peers" "clients" (eq $role "peer")) }}
{{- $addresses := ternary (list "127.0.0.1") list (eq $role "server") }}
{{- /*
With authentication, the JSON API refuses a common name. A certificate without a subject needs
another name, so this one has a DNS name that no host can have.
*/}}
{{- $commonName := ternary "" $role (eq $role "json-client") }}
{{- $new := genSignedCert $commonName $addresses $names 3650 $ca }}
{{- $data = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key)
  "ca.crt" (b64enc $ca.Cert) }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-{{ $role }}
  labels:
    {{- include "holdfast-etcd.labels" $ | nindent 4 }}
  annotations:
    holdfast/names: {{ toJson $names | quote }}
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
