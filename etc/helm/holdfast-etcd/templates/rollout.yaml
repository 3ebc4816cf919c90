{{- /*
Restarts the outdated members, each only while all are ready. Kubernetes cannot: under
`podManagementPolicy: Parallel` it ignores the lower pods, and a disruption budget does not apply.
Each init container is one step, and may be repeated. A Deployment, unlike a Job or a hook, gives
way to the next upgrade, so two rollouts never overlap and a waiting one blocks nothing.
*/}}
{{- if include "holdfast-etcd.guarded" . }}
{{- $name := include "holdfast-etcd.name" . }}
{{- $revision := include "holdfast-etcd.revision" . }}
{{- $count := int .Values.replicas }}
{{- $set := print "statefulset/" $name }}
{{- $labels := include "holdfast-etcd.labels" . | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/component" "rollout" }}

{{- $applied := print "--for=jsonpath={.spec.template.metadata.labels.holdfast-revision}=" $revision }}
{{- $available := print "--for=jsonpath={.status.availableReplicas}=" $count }}
{{- $healthy := print "--for=jsonpath={.status.currentHealthy}=" $count }}
{{- $steps := list (list "await-statefulset" "wait" $set $applied) }}
{{- $pods := list }}
{{- range until $count | reverse }}
{{- $pod := printf "%s-%d" $name . }}
{{- $pods = append $pods $pod }}
{{- $steps = append $steps (list (print "await-all-before-" .) "wait" $set $available) }}
{{- if $.Values.disruptionBudget }}
{{- /* Unlike the StatefulSet, the budget does not count a pod that is being deleted. */}}
{{- $budget := print "poddisruptionbudget/" $name }}
{{- $steps = append $steps (list (print "await-budget-before-" .) "wait" $budget $healthy) }}
{{- end }}
{{- $steps = append $steps (list (print "restart-" .) "delete" "pod"
  (print "--field-selector=metadata.name=" $pod) (print "--selector=holdfast-revision!=" $revision)) }}
{{- end }}
{{- $steps = append $steps (list "await-all" "wait" $set $available) }}

{{- $container := include "holdfast-etcd.confined" . | fromYaml }}
{{- $_ := set $container "image" ((.Values.rollout).image | default "registry.k8s.io/kubectl:v1.34.3") }}
{{- $_ := set $container "command" (list "kubectl") }}
{{- $_ := set $container "resources" (dict
  "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "cpu" "500m" "memory" "256Mi")) }}
{{- /* After a timeout, the kubelet starts the step again. */}}
{{- $flags := list (print "--namespace=" .Release.Namespace) "--timeout=8760h" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, list, watch, delete]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get, list, watch]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [{{ $name }}], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "holdfast-etcd.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  progressDeadlineSeconds: 3600
  selector:
    matchLabels:
      {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "holdfast-etcd.texts" (list .Values.podLabels $labels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- include "holdfast-etcd.texts" (list .) | nindent 8 }}
      {{- end }}
    spec:
      {{- $spec := include "holdfast-etcd.pod" . | fromYaml }}
      {{- $_ := set $spec "serviceAccountName" (print $name "-rollout") }}
      {{- $_ := set $spec "automountServiceAccountToken" true }}
      {{- with (.Values.affinity).nodeAffinity }}
      {{- $_ := set $spec "affinity" (dict "nodeAffinity" .) }}
      {{- end }}
      {{- toYaml $spec | nindent 6 }}
      initContainers:
        {{- range $steps }}
        - name: {{ first . }}
          args: {{ concat (rest .) $flags | toJson }}
          {{- toYaml $container | nindent 10 }}
        {{- end }}
      # The pod is ready once the rollout has ended, and then only idles.
      containers:
        - name: done
          args: {{ concat (list "wait" $set "--for=delete") $flags | toJson }}
          {{- toYaml $container | nindent 10 }}
{{- end }}
