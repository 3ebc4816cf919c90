# To install, after you have made the Secrets below:
#   helm install backups etc/helm/holdfast --set config.vault.url=s3://backups/prod --set controlPlane.enabled=true \
#     --set image.repository=registry.example.com/holdfast
# The second value stores the files without which a backup brings no cluster back on new machines.

# The agent's configuration, as in etc/agent.yaml; what stands here is written into agent.yaml as it is. Paths below
# /etc/holdfast/keys come from `keysSecret`, those below /etc/kubernetes/pki/etcd from the node.
config:
  etcd:
    endpoints:
      - https://127.0.0.1:2379
    caFile: /etc/kubernetes/pki/etcd/ca.crt
    certFile: /etc/kubernetes/pki/etcd/healthcheck-client.crt
    keyFile: /etc/kubernetes/pki/etcd/healthcheck-client.key
  vault:
    url: ""                                  # required: s3://bucket/prefix
    encryptionConfig: /etc/holdfast/keys/encryption.yaml
    # objectLock: {period: 30d}              # for an S3 bucket with object lock
  revisionLog:
    recoveryPoint: 5s
  # While a drill runs, the whole database lies unencrypted in `stateDirectory`, and a server in the
  # pod reads it: allow for that in `resources.limits`. `drill: null` switches drills off.
  drill:
    schedule: "30 4 * * *"
  # This section ends up in a ConfigMap, so put secret URLs and keys into `keysSecret`.
  # hooks:
  #   receivers:
  #     - {format: slack, urlFile: /etc/holdfast/keys/slack-url}
  #   heartbeat: {urlFile: /etc/holdfast/keys/heartbeat-url}
  #
  # /metrics, /healthz and the liveness probe. For Prometheus, write 0.0.0.0:9979, or "[::]:9979"
  # for IPv6. The pods use the node's network, so that opens the port on every address of the node,
  # public ones too, and NetworkPolicies usually do not apply: restrict it in the firewall. The
  # pages have no TLS and no login. They show counts, times, the stores' addresses and errors.
  listen: 127.0.0.1:9979

# Stores each node's CAs, manifests and encryption keys, for `holdfast recover`.
# That makes the vault's key worth the whole cluster, so it is off unless you ask for it. Older
# versions cannot read a vault that has such files: upgrade all agents first.
controlPlane:
  enabled: false
  # The node's folders that the pods see, read-only below /host, which becomes `controlPlane.root` in
  # agent.yaml. Each must exist. Add those of `config.controlPlane.paths`, other folders whose files
  # the manifests name, and /etc/sysconfig if kubelet has a file there.
  # For k3s: [/etc/rancher, /var/lib/rancher/k3s, /etc/systemd/system]; likewise for rke2.
  mounts: [/etc/kubernetes, /var/lib/kubelet, /etc/default, /etc/systemd/system]

# For the Prometheus operator. Needs a `config.listen` that other machines reach. The job is called
# `holdfast`, as etc/prometheus/holdfast.rules.yaml expects.
podMonitor:
  enabled: false
  interval: ""                               # Prometheus' own
  labels: {}                                 # those by which your Prometheus selects PodMonitors

# A Secret with the key `encryption.yaml`. Keep a copy of it off the cluster: the Secret is lost with the cluster that it
# is to restore.
#   kubectl -n NAMESPACE create secret generic holdfast-keys --from-file=encryption.yaml
# Its other keys become files in /etc/holdfast/keys too: for hooks, or a store's certificate
# authority.
keysSecret: holdfast-keys

# A Secret whose keys become environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and so on.
credentialsSecret: ""

# For workload identity. Without `create` and `name`, the pods have the namespace's default account.
# The agent does not use Kubernetes' API, so the account needs no role.
serviceAccount:
  create: false
  name: ""                                   # with `create`: RELEASE-agent
  annotations: {}                            # with `create`; such as eks.amazonaws.com/role-arn

# Left empty: Default, the node's resolver, so backups and alerts go on while the cluster's DNS is
# down; but ClusterFirstWithHostNet if `config` has a name with `.svc`. Write
# ClusterFirstWithHostNet if you name a Service in another way or place, such as a store's endpoint
# in `credentialsSecret`.
dnsPolicy: ""

image:
  repository: ""                             # required: the registry to which you have pushed the image
  tag: ""                                    # the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# kubeadm's certificates, and the agent's state on the node. k3s and rke2 have theirs in
# /var/lib/rancher/{k3s,rke2}/server/tls/etcd, under other names: change those in `config.etcd` too.
certificatesDirectory: /etc/kubernetes/pki/etcd
stateDirectory: /var/lib/holdfast

# Each field replaces that of the container's security context. The agent runs as root without any
# capability. To read the certificates of another user, as on Talos, it needs DAC_OVERRIDE. Do not use
# DAC_READ_SEARCH, which would also let the pod open any file of the node by its handle.
#   capabilities: {drop: [ALL], add: [DAC_OVERRIDE]}
#   seLinuxOptions: {type: spc_t}            # with SELinux, for the node's folders
securityContext: {}

# An empty value accepts any value of the label: kubeadm's is empty, that of k3s and rke2 is "true".
nodeSelector:
  node-role.kubernetes.io/control-plane: ""
# As in a pod. A node must satisfy both this and `nodeSelector`.
affinity: {}
tolerations:
  - operator: Exists
resources:
  requests:
    cpu: 50m
    memory: 128Mi
priorityClassName: system-node-critical
podAnnotations: {}
podLabels: {}                                # such as azure.workload.identity/use: "true"

# As in a pod. For the socket of a KMS plugin:
#   extraVolumes: [{name: kms, hostPath: {path: /var/run/kms, type: Directory}}]
#   extraVolumeMounts: [{name: kms, mountPath: /var/run/kms}]
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
