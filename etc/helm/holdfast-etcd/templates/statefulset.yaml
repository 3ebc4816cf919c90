{{- $revision := include "holdfast-etcd.revision" . }}
{{- $member := include "holdfast-etcd.member" . | fromYaml }}
{{- with $member.Error }}
{{- fail (print "the values give no valid pod: " .) }}
{{- end }}
{{- $_ := set $member.metadata.labels "holdfast-revision" $revision }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "holdfast-etcd.name" . }}
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
  annotations:
    holdfast/peer-url: {{ include "holdfast-etcd.peerUrl" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "holdfast-etcd.name" . }}-members
  # Without a quorum, each member waits until all others answer.
  podManagementPolicy: Parallel
  # DNS caches usually keep a pod's old address this long. The next member restarts after that.
  minReadySeconds: 30
  updateStrategy:
    {{- if include "holdfast-etcd.guarded" . }}
    # The pod of rollout.yaml restarts the members.
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    # Without this, a pod that is deleted during an upgrade returns with the old template.
    rollingUpdate: {partition: 0}
    {{- end }}
  selector:
    matchLabels:
      {{- include "holdfast-etcd.selector" . | nindent 6 }}
  template:
    {{- toYaml $member | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
