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
        {{- include "holdfast.labels" . | nindent 8 }}
      annotations:
        # A change of the configuration restarts the agents.
        checksum/config: {{ .Values.config | toYaml | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      priorityClassName: {{ .Values.priorityClassName }}
      # A round may finish or be abandoned cleanly.
      terminationGracePeriodSeconds: 90
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector:
        {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations:
        {{- toYaml .Values.tolerations | nindent 8 }}
      containers:
        - name: agent
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [agent]
          {{- with .Values.credentialsSecret }}
          envFrom:
            - secretRef:
                name: {{ . }}
          {{- end }}
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          {{- with .Values.config.listen }}
          livenessProbe:
            httpGet:
              host: {{ regexReplaceAll ":[0-9]+$" . "" | trimAll "[]" | quote }}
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
