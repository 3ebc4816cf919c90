# Kinds that neither shop.yaml nor a new cluster has. Nothing here makes the API server call an address.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Node, metadata: {name: node1, labels: {node-role.kubernetes.io/worker: ""}}, spec: {unschedulable: true}}
- {apiVersion: v1, kind: LimitRange, metadata: {name: limits}, spec: {limits: [{type: Container, max: {cpu: 1500m}}]}}
- {apiVersion: v1, kind: PodTemplate, metadata: {name: template}, template: &pod {metadata: {labels: {app: old}}, spec: {containers: [{name: c, image: example}]}}}
- {apiVersion: v1, kind: ReplicationController, metadata: {name: old}, spec: {replicas: 0, template: *pod}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: texts}, data: {lines: "a\n b\n", open: "a\n\nb", date: 2001-01-01x, "null": "~", "y": "<<", other: "\u00e9\e[1m"}}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: nowhere}, spec: {selector: {matchExpressions: [{key: app, operator: In, values: [b, a]}]}, template: {metadata: {labels: {app: a}}, spec: {nodeSelector: {a: b}, containers: [{name: c, image: example}]}}}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: slow}, provisioner: disk.example.com}
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: other.example.com}, spec: {attachRequired: false}}
- {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: node1}, spec: {drivers: []}}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: sandbox}, handler: runsc}
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: nginx}, spec: {controller: example.com/nginx}}
- {apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu}, spec: {config: [{opaque: {driver: gpu.example.com, parameters: {a: [1, 0.25]}}}]}}
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: unbound}, spec: {validations: [{expression: "true"}], matchConstraints: {resourceRules: [{apiGroups: [none.example], apiVersions: [v1], operations: [CREATE], resources: [none]}]}}}
- {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: empty}}
