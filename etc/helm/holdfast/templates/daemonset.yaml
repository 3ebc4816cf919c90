# One agent on each control-plane node. They share the vault; what several of them see is stored once.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-agent
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast.labels" . | nindent 6 }}
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        {{- /* The selector's labels win. */}}
        {{- $own := include "holdfast.labels" . | fromYaml }}
        {{- range $name, $value := merge $own (.Values.podLabels | default dict) }}
        {{ $name | quote }}: {{ $value | toString | quote }}
        {{- end }}
      annotations:
        # A change of the configuration restarts the agents.
        checksum/config: {{ include "holdfast.config" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      hostNetwork: true
      dnsPolicy: {{ include "holdfast.dnsPolicy" . }}
      {{- with include "holdfast.serviceAccountName" . }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      priorityClassName: {{ .Values.priorityClassName }}
      # A backup may finish or be abandoned cleanly.
      terminationGracePeriodSeconds: 90
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "holdfast.nodeSelector" . | fromYaml }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "holdfast.affinity" . | fromYaml }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
        {{- toYaml .Values.tolerations | nindent 8 }}
      containers:
        - name: agent
          image: "{{ required `set image.repository: no registry has this image, so push it to one of yours, as docs/guide/install.md shows` .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [agent]
          {{- with .Values.extraEnv }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.credentialsSecret }}
          envFrom:
            - secretRef:
                name: {{ . }}
          {{- end }}
          securityContext:
            {{- $context := dict "runAsUser" 0 "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true }}
            {{- $_ := set $context "capabilities" (dict "drop" (list "ALL")) }}
            {{- range $name, $value := .Values.securityContext }}
            {{- $_ := set $context $name $value }}
            {{- end }}
            {{- toYaml $context | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          {{- with .Values.config.listen }}
          ports:
            - {name: metrics, containerPort: {{ regexFind "[0-9]+$" . }}}
          livenessProbe:
            httpGet:
              host: {{ include "holdfast.probeHost" . | quote }}
              path: /livez
              port: {{ regexFind "[0-9]+$" . }}
            initialDelaySeconds: 30
            periodSeconds: 30
            failureThreshold: 4
          {{- end }}
          volumeMounts:
            - {name: configuration, mountPath: /etc/holdfast/agent.yaml, subPath: agent.yaml, readOnly: true}
            - {name: keys, mountPath: /etc/holdfast/keys, readOnly: true}
            - {name: etcd-certificates, mountPath: /etc/kubernetes/pki/etcd, readOnly: true}
            - {name: state, mountPath: /var/lib/holdfast}
            - {name: tmp, mountPath: /tmp}
            {{- /* The propagation keeps these pods from holding on to the volumes of other pods. */}}
            {{- range $at, $path := include "holdfast.nodeFolders" . | fromJsonArray }}
            - {name: node-{{ $at }}, mountPath: {{ print "/host/" $path | clean | quote }}, readOnly: true, mountPropagation: HostToContainer}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: configuration
          configMap:
            name: {{ .Release.Name }}-agent
        - name: keys
          secret:
            secretName: {{ .Values.keysSecret }}
            defaultMode: 0400
        - name: etcd-certificates
          hostPath: {path: {{ .Values.certificatesDirectory }}, type: Directory}
        - name: state
          hostPath: {path: {{ .Values.stateDirectory }}, type: DirectoryOrCreate}
        - name: tmp
          emptyDir: {}
        {{- range $at, $path := include "holdfast.nodeFolders" . | fromJsonArray }}
        - name: node-{{ $at }}
          hostPath: {path: {{ $path | quote }}, type: Directory}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
