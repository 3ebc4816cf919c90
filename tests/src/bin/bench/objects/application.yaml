# One object of each `Kind` in templates.rs, in that order. That file fills in OWNER (the UID of the
# object before), POD, HEX64 and HEX2048, and replaces the nines in each copy.
apiVersion: v1
kind: Namespace
metadata:
  name: team-99999
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app-999999
  namespace: team-99999
  labels: &labels {app.kubernetes.io/name: app-999999, app.kubernetes.io/part-of: team-99999}
spec:
  replicas: 4
  selector: {matchLabels: *labels}
  template: {metadata: {labels: *labels}, spec: POD}
status: {observedGeneration: 1, replicas: 4, updatedReplicas: 4, readyReplicas: 4}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata:
  name: app-999999-7d4b9c8f6
  namespace: team-99999
  labels: &labels {app.kubernetes.io/name: app-999999, pod-template-hash: 7d4b9c8f6}
  annotations: {deployment.kubernetes.io/revision: "1"}
  ownerReferences:
    - {apiVersion: apps/v1, kind: Deployment, name: app-999999, uid: OWNER, controller: true}
spec:
  replicas: 4
  selector: {matchLabels: *labels}
  template: {metadata: {labels: *labels}, spec: POD}
status: {observedGeneration: 1, replicas: 4, fullyLabeledReplicas: 4, readyReplicas: 4}
---
apiVersion: v1
kind: Pod
metadata:
  name: app-999999-7d4b9c8f6-n999999
  namespace: team-99999
  labels: {app.kubernetes.io/name: app-999999, pod-template-hash: 7d4b9c8f6}
  annotations: {example.com/checksum: HEX64}
  ownerReferences:
    - apiVersion: apps/v1
      kind: ReplicaSet
      name: app-999999-7d4b9c8f6
      uid: OWNER
      controller: true
spec: POD
status:
  phase: Running
  hostIP: 192.0.2.10
  podIP: 198.51.100.10
  startTime: &time "2026-01-01T00:00:00Z"
  conditions:
    - {type: PodReadyToStartContainers, status: "True", lastTransitionTime: *time}
    - {type: Initialized, status: "True", lastTransitionTime: *time}
    - {type: Ready, status: "True", lastTransitionTime: *time}
    - {type: ContainersReady, status: "True", lastTransitionTime: *time}
    - {type: PodScheduled, status: "True", lastTransitionTime: *time}
  containerStatuses:
    - name: main
      image: registry.example.com/team-99999/app-999999:v1
      imageID: registry.example.com/team-99999/app-999999@sha256:HEX64
      containerID: containerd://HEX64
      ready: true
      started: true
      restartCount: 0
      state: {running: {startedAt: *time}}
---
apiVersion: v1
kind: Service
metadata: {name: app-999999, namespace: team-99999}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: app-999999}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: app-999999, namespace: team-99999}
data: {settings: HEX2048}
---
apiVersion: v1
kind: Secret
metadata: {name: app-999999, namespace: team-99999}
stringData: {password: HEX64, certificate: HEX2048}
---
apiVersion: bench.example.com/v1
kind: Widget
metadata: {name: app-999999, namespace: team-99999}
spec: {size: 3, checksum: HEX64, template: POD}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: app-999999, namespace: kube-node-lease}
spec: {holderIdentity: HEX64, leaseDurationSeconds: 40}
