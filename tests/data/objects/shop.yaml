# A namespace with one of everything that is hard to bring back. Apply it with `-n shop`.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Secret, metadata: {name: app-token, annotations: {kubernetes.io/service-account.name: app}}, type: kubernetes.io/service-account-token}
- {apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {password: example, empty: ""}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: "yes", b: "on", c: "0777", d: "1e3", e: "", f: "12:30", g: "1_000", h: "n"}, binaryData: {z: AP8=}}
- {apiVersion: v1, kind: ResourceQuota, metadata: {name: quota}, spec: {hard: {pods: "30", services: "10"}}}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: read}, rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list]}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: read}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: read}, subjects: [{kind: ServiceAccount, name: app, namespace: shop}]}
- {apiVersion: v1, kind: PersistentVolume, metadata: {name: shop-data}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], storageClassName: shop, persistentVolumeReclaimPolicy: Retain, csi: {driver: disk.example.com, volumeHandle: shop}}}
- {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
- {apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}}
- {apiVersion: v1, kind: Service, metadata: {name: outside}, spec: {ports: [{port: 25}]}}
- {apiVersion: v1, kind: Endpoints, metadata: {name: outside}, subsets: [{addresses: [{ip: 192.0.2.7}], ports: [{port: 25}]}]}
- {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2, selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {serviceAccountName: app, containers: &c [{name: c, image: "example:1", args: ["a && b > c"]}]}}}}
- {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {serviceName: db, selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: {containers: *c}}, persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete},
   volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], storageClassName: shop, resources: {requests: {storage: 1Gi}}}}]}}
- {apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: &job {backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: *c}}}}
- {apiVersion: batch/v1, kind: Job, metadata: {name: failed}, spec: *job}
- {apiVersion: batch/v1, kind: Job, metadata: {name: running}, spec: *job}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: yearly}, spec: {schedule: "0 0 1 6 *", jobTemplate: {spec: *job}}}
- {apiVersion: v1, kind: Pod, metadata: {name: bare}, spec: {serviceAccountName: app, containers: *c}}
- {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec: {minReplicas: 2, maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}}}
- {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}
- {apiVersion: example.com/v1, kind: Database, metadata: {name: orders}, spec: {size: 9007199254740993, ratio: 0.5}}
- {apiVersion: v1, kind: Secret, metadata: {name: orders-login}, stringData: {password: generated-once}}
