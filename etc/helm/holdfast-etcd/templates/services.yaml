apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast-etcd.name" . }}
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- include "holdfast-etcd.texts" (list .) | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "holdfast-etcd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast-etcd.name" . }}-members
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "holdfast-etcd.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    # Only members with upstream's server listen here. During a switch, some still or already do.
    - {name: state, port: 2382}
