{{- if and .Values.disruptionBudget (gt (int .Values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "holdfast-etcd.name" . }}
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "holdfast-etcd.selector" . | nindent 6 }}
{{- end }}
