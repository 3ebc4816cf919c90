{{/* The template of the members' pods. */}}
{{- define "holdfast-etcd.member" -}}
{{- $certificates := include "holdfast-etcd.certificates" . | fromYaml }}
{{- $connection := include "holdfast-etcd.connection" . | fromYaml }}
{{- /* A claim that several members mount would draw them all to one node. */}}
{{- $snapshotClaim := and (eq (int .Values.replicas) 1) (.Values.restoreFrom).claim }}
metadata:
  labels:
    {{- $own := include "holdfast-etcd.selector" . | fromYaml }}
    {{- include "holdfast-etcd.texts" (list .Values.podLabels $own) | nindent 4 }}
  annotations:
    {{- /* A change of the configuration restarts the members. */}}
    {{- $checksum := dict "checksum/config" (include "holdfast-etcd.config" . | sha256sum) }}
    {{- include "holdfast-etcd.texts" (list .Values.podAnnotations $checksum) | nindent 4 }}
spec:
  # A member stores its last writes before it stops.
  terminationGracePeriodSeconds: 90
  {{- include "holdfast-etcd.pod" . | nindent 2 }}
  affinity:
    {{- $affinity := deepCopy (.Values.affinity | default dict) }}
    {{- if not (hasKey $affinity "podAntiAffinity") }}
    {{- $apart := include "holdfast-etcd.antiAffinity" . | fromYaml }}
    {{- $_ := set $affinity "podAntiAffinity" $apart }}
    {{- end }}
    {{- toYaml $affinity | nindent 4 }}
  {{- with (.Values.server).image }}
  # Neither image has a shell, and etcd's may have no C library. So the first container hands over
  # holdfast with its libraries, and the second runs that copy to fetch the server.
  initContainers:
    - name: copy-holdfast
      args: [copy-program, --to, /holdfast-tools]
      {{- include "holdfast-etcd.container" $ | nindent 6 }}
      volumeMounts:
        - {name: holdfast-tools, mountPath: /holdfast-tools}
    - name: copy-server
      image: {{ . | quote }}
      command: [/holdfast-tools/ld.so, --library-path, /holdfast-tools, /holdfast-tools/holdfast]
      args:
        - copy-program
        - {{ $.Values.server.path | default "/usr/local/bin/etcd" | quote }}
        - --to
        - /holdfast-server/etcd
      {{- include "holdfast-etcd.confined" $ | nindent 6 }}
      resources:
        {{- toYaml $.Values.resources | nindent 8 }}
      volumeMounts:
        - {name: holdfast-tools, mountPath: /holdfast-tools, readOnly: true}
        - {name: holdfast-server, mountPath: /holdfast-server}
  {{- end }}
  containers:
    - name: etcd
      args:
        - run
        {{- $flags := list .Values.flags (include "holdfast-etcd.flags" . | fromYaml) }}
        {{- range $flag, $value := include "holdfast-etcd.texts" $flags | fromYaml }}
        - {{ printf "--%s=%s" $flag $value | quote }}
        {{- end }}
      {{- include "holdfast-etcd.container" . | nindent 6 }}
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
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
        {{- if include "holdfast-etcd.hasStatePort" . }}
        - {name: state, containerPort: 2382}
        {{- end }}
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
        {{- if (.Values.server).image }}
        - {name: holdfast-server, mountPath: /holdfast-server, readOnly: true}
        {{- end }}
        {{- if $snapshotClaim }}
        - {name: restore, mountPath: /restore, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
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
    {{- if (.Values.server).image }}
    - {name: holdfast-tools, emptyDir: {}}
    - {name: holdfast-server, emptyDir: {}}
    {{- end }}
    {{- with $snapshotClaim }}
    # Only the mount is read-only, so that fsGroup makes another user's file readable.
    - name: restore
      persistentVolumeClaim: {claimName: {{ . | quote }}}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/* Changes whenever the members must restart. */}}
{{- define "holdfast-etcd.revision" -}}
r{{ include "holdfast-etcd.member" . | fromYaml | toJson | sha256sum | trunc 16 }}
{{- end }}
