{{- $certificates := include "holdfast-etcd.certificates" . | fromYaml }}
{{- $connection := include "holdfast-etcd.connection" . | fromYaml }}
{{- /* A claim that several members mount would draw them all to one node. */}}
{{- $snapshotClaim := and (eq (int .Values.replicas) 1) (.Values.restoreFrom).claim }}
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
  selector:
    matchLabels:
      {{- include "holdfast-etcd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $own := include "holdfast-etcd.selector" . | fromYaml }}
        {{- include "holdfast-etcd.texts" (list .Values.podLabels $own) | nindent 8 }}
      annotations:
        {{- /* A change of the configuration restarts the members. */}}
        {{- $checksum := dict "checksum/config" (include "holdfast-etcd.config" . | sha256sum) }}
        {{- include "holdfast-etcd.texts" (list .Values.podAnnotations $checksum) | nindent 8 }}
    spec:
      # A member stores its last writes before it stops.
      terminationGracePeriodSeconds: 90
      {{- include "holdfast-etcd.pod" . | nindent 6 }}
      affinity:
        {{- $affinity := deepCopy (.Values.affinity | default dict) }}
        {{- if not (hasKey $affinity "podAntiAffinity") }}
        {{- $apart := include "holdfast-etcd.antiAffinity" . | fromYaml }}
        {{- $_ := set $affinity "podAntiAffinity" $apart }}
        {{- end }}
        {{- toYaml $affinity | nindent 8 }}
      containers:
        - name: etcd
          args:
            - run
            {{- $flags := list .Values.flags (include "holdfast-etcd.flags" . | fromYaml) }}
            {{- range $flag, $value := include "holdfast-etcd.texts" $flags | fromYaml }}
            - {{ printf "--%s=%s" $flag $value | quote }}
            {{- end }}
          {{- include "holdfast-etcd.container" . | nindent 10 }}
          env:
            - {name: HOLDFAST_CONFIG, value: /etc/holdfast/agent.yaml}
            # For `holdfast drill` and `holdfast ctl` under `kubectl exec`.
            - {name: TMPDIR, value: /data}
            - {name: ETCDCTL_ENDPOINTS, value: {{ first $connection.endpoints | quote }}}
            {{- range $field, $name := dict "caFile" "CACERT" "certFile" "CERT" "keyFile" "KEY" }}
            {{- with get $connection $field }}
            - {name: ETCDCTL_{{ $name }}, value: {{ . }}}
            {{- end }}
            {{- end }}
            {{- with $connection.user }}
            - {name: ETCDCTL_USER, value: {{ . }}}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ $.Values.keysSecret | quote }}, key: root-password}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: agent, containerPort: 9979}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          # A waiting member is live. /livez is silent while a large database opens, also long after
          # the start, so a startup probe would not help: the member always has ten minutes.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 30
            timeoutSeconds: 15
            failureThreshold: 20
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: configuration, mountPath: /etc/holdfast, readOnly: true}
            {{- range $role, $_ := $certificates }}
            - {name: tls-{{ $role }}, mountPath: /etc/tls/{{ $role }}, readOnly: true}
            {{- end }}
            {{- if $snapshotClaim }}
            - {name: restore, mountPath: /restore, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: configuration
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ .Values.keysSecret | quote }}}
              - configMap: {name: {{ include "holdfast-etcd.name" . }}}
        {{- range $role, $secret := $certificates }}
        - name: tls-{{ $role }}
          secret: {secretName: {{ $secret | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with $snapshotClaim }}
        # Only the mount is read-only, so that fsGroup makes another user's file readable.
        - name: restore
          persistentVolumeClaim: {claimName: {{ . | quote }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
