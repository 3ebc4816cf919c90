apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "holdfast-etcd.name" . }}
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
data:
  agent.yaml: |
    {{- include "holdfast-etcd.config" . | nindent 4 }}
