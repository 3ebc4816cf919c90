{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "holdfast-etcd.name" . }}
  labels:
    {{- $own := include "holdfast-etcd.labels" . | fromYaml }}
    {{- include "holdfast-etcd.texts" (list .Values.podMonitor.labels $own) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast-etcd.selector" . | nindent 6 }}
  # The alert rules tell servers from agents by the job's name.
  podMetricsEndpoints:
    {{- range list
      (dict "job" "etcd" "port" "metrics" "path" "/metrics")
      (dict "job" "member" "port" "metrics" "path" "/holdfast/metrics")
      (dict "job" "holdfast" "port" "agent" "path" "/metrics") }}
    - port: {{ .port }}
      path: {{ .path }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ .job }}}
      {{- with $.Values.podMonitor.interval }}
      interval: {{ . }}
      {{- end }}
    {{- end }}
{{- end }}
