{{- if not .Values.config.vault.url }}
{{- fail "set config.vault.url to the vault's address, s3://bucket/prefix" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-agent
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
data:
  agent.yaml: |
    {{- include "holdfast.config" . | nindent 4 }}
