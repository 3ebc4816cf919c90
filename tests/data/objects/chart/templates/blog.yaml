apiVersion: apps/v1
kind: Deployment
metadata: {name: blog}
spec:
  selector: {matchLabels: {app: blog}}
  template:
    metadata: {labels: {app: blog}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: {{ .Values.image | default "example:1" | quote }} }]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: blog}
data: {version: "{{ .Release.Revision }}"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: blog}
