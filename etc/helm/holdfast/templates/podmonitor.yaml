{{- $monitor := .Values.podMonitor | default dict }}
{{- if $monitor.enabled }}
{{- if regexMatch "^($|127\\.|localhost:|\\[::1\\])" (.Values.config.listen | default "") }}
{{- fail "set config.listen=0.0.0.0:9979 for podMonitor; it opens that port on the nodes" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-agent
  labels:
    {{- $own := include "holdfast.labels" . | fromYaml }}
    {{- range $name, $value := merge $own ($monitor.labels | default dict) }}
    {{ $name | quote }}: {{ $value | toString | quote }}
    {{- end }}
spec:
  # The alert rules look for a job whose name begins with `holdfast`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "holdfast.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      {{- with $monitor.interval }}
      interval: {{ . }}
      {{- end }}
{{- end }}
