{{- if .Values.createVault }}
# Members create no vault: to them, a mistyped address would look like a first installation.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "holdfast-etcd.name" . }}-vault
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 1
  template:
    metadata:
      labels:
        {{- $own := include "holdfast-etcd.labels" . | fromYaml }}
        {{- $_ := set $own "app.kubernetes.io/component" "vault" }}
        {{- include "holdfast-etcd.texts" (list .Values.podLabels $own) | nindent 8 }}
      annotations:
        {{- /* The ConfigMap does not exist yet, so the pod carries its own copy. */}}
        {{- $config := dict "holdfast/config" (include "holdfast-etcd.config" .) }}
        {{- include "holdfast-etcd.texts" (list .Values.podAnnotations $config) | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "holdfast-etcd.pod" . | nindent 6 }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: vault
          args: [vault, init, --if-missing]
          {{- include "holdfast-etcd.container" . | nindent 10 }}
          env:
            - {name: HOLDFAST_CONFIG, value: /etc/holdfast/agent.yaml}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          volumeMounts:
            - {name: configuration, mountPath: /etc/holdfast, readOnly: true}
            - {name: data, mountPath: /data}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: configuration
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ .Values.keysSecret | quote }}}
              - downwardAPI:
                  items:
                    - path: agent.yaml
                      fieldRef: {fieldPath: "metadata.annotations['holdfast/config']"}
        - {name: data, emptyDir: {}}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
