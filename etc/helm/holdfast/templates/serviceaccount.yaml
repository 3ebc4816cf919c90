{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "holdfast.serviceAccountName" . | quote }}
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
  {{- with $account.annotations }}
  annotations:
    {{- range $name, $value := . }}
    {{ $name | quote }}: {{ $value | toString | quote }}
    {{- end }}
  {{- end }}
automountServiceAccountToken: false
{{- else if $account.annotations }}
{{- fail "serviceAccount.annotations need serviceAccount.create=true" }}
{{- end }}
