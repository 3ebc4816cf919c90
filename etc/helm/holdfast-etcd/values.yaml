# To install:
#   kubectl create secret generic holdfast-keys --from-file=encryption.yaml --from-file=agent.env
#   helm install etcd etc/helm/holdfast-etcd --set config.vault.url=s3://backups/shop \
#     --set image.repository=registry.example.com/holdfast
#
# Below, NAME is the release's name, followed by `-etcd` unless it contains that word.

# 1, 3 or 5. Raise it to grow the cluster. To shrink it, run `holdfast member leave` in the pods
# with the highest numbers, lower this value, and delete the claims of those pods.
replicas: 3

# A Secret whose keys become files beside agent.yaml:
#   encryption.yaml   the vault's keys. Keep a copy off the cluster
#   agent.env         the store's credentials, unless the pods have a workload identity
#   root-password     with `auth.enabled`; without a newline at its end
# Add any other file that `config` names, such as a hook's URL.
keysSecret: holdfast-keys

# agent.yaml, as in docs/reference/configuration.md. It ends up in a ConfigMap. The chart adds the
# connection to the member, `stateDirectory` and `listen`.
config:
  vault:
    url: ""                       # required: s3://bucket/prefix, one for each installation
    encryptionConfig: encryption.yaml
  revisionLog:
    recoveryPoint: 5s
  # A drill restores the database on the member's volume, and starts a second server in its
  # container. `drill: null` switches drills off.
  drill:
    schedule: "30 4 * * *"
  run:
    recovery: automatic           # `ask` waits for a person if a recovery could lose writes
    # maxAge: 1h                  # also wait for a person if the newest backup is older
    # installation: shop/etcd     # whose vault it is; the default is NAMESPACE/RELEASE
  # hooks:
  #   receivers:
  #     - {format: slack, urlFile: slack-url}

# Before the installation, a Job creates the vault if it is missing. Upgrades create none.
# Argo CD runs that Job at every sync, so switch it off there after the first.
createVault: true

# The first data of a new installation. It counts only until the installation's own vault has data.
# From another vault, with the same credentials:
#   restoreFrom: {url: s3://backups/prod, encryptionConfig: prod.yaml, clusterId: prod}
# From a file of `etcdctl snapshot save` on a PersistentVolumeClaim:
#   restoreFrom: {claim: old-backups, file: snapshot.db}
# Install that with one replica, and raise `replicas` once the member serves; only a single member
# mounts the claim. Without `claim`, `file` is a path in one of `extraVolumeMounts`.
restoreFrom: {}

tls:
  enabled: true                   # cannot be changed later: it is part of the members' addresses
  clientCertificates: true        # whether clients need a certificate
  # Without `secrets`, the chart makes one CA for clients and one for peers, in the Secret NAME-ca,
  # and certificates for ten years. Applications mount the Secret NAME-client. Upgrades keep them
  # all. To renew a certificate, delete its Secret and upgrade.
  extraNames: []                  # further DNS names in the servers' certificate
  # Your own Secrets with tls.crt, tls.key and ca.crt, as cert-manager writes them. You need them
  # with `helm template` and Argo CD, where the chart cannot see its CAs and makes none.
  # MEMBERS stands for *.NAME-members.NAMESPACE.svc.cluster.local.
  secrets:
    server: ""                    # for MEMBERS, localhost and the Service; its CA signs the clients
    peer: ""                      # for MEMBERS, as server and client; best from a CA of its own
    root: ""                      # with `clientCertificates`: a client with the common name root

# Creates the user root with `root-password` from `keysSecret`, and switches authentication on.
# A certificate's common name then is its user; that of NAME-client is `client`.
# The JSON API refuses common names, so its clients mount NAME-json-client and give a password.
# To switch it off again, upgrade with `false` and then run `holdfast ctl auth disable`.
auth:
  enabled: false

# Upstream's etcd 3.5, 3.6 or 3.7 instead of the bundled server. Switching is a rolling upgrade.
# The members then also need each other's port 2382. `image.pullPolicy` and `pullSecrets` apply.
server:
  image: ""                       # such as gcr.io/etcd-development/etcd:v3.6.14
  path: /usr/local/bin/etcd       # the program in that image; it must be linked statically

# Kubernetes restarts a member even if another is down. `helm upgrade` refuses to begin then. With
# `guarded`, the pod NAME-rollout restarts the members instead, each only while all are ready.
rollout:
  guarded: false                  # always on with `helm template` and Argo CD
  image: registry.k8s.io/kubectl:v1.34.3      # any image that has kubectl in its PATH

# Further flags of etcd, without the dashes. As in etcd, nothing compacts the history by default:
#   flags: {auto-compaction-retention: 1h, quota-backend-bytes: 4294967296}
flags: {}

# Each member's volume. It holds the database, a copy for backups and one for drills, and data that
# a recovery has moved aside. The claims stay after `helm uninstall`. To raise `size`, follow
# docs/reference/appliance-chart.md.
storage:
  size: 16Gi
  className: ""                   # the cluster's default

# The Service NAME, which leads to the members that serve.
service:
  type: ClusterIP
  annotations: {}
clusterDomain: cluster.local

# For the Prometheus operator. The jobs are `etcd` and `holdfast`, as
# etc/prometheus/holdfast.rules.yaml expects, and `member` for the phase of each member.
# Their ports, 2381 and 9979, have no TLS and no login.
podMonitor:
  enabled: false
  interval: ""                    # Prometheus' own
  labels: {}                      # those by which your Prometheus selects PodMonitors

# For workload identity: an account that exists already, since the Job of `createVault` needs it
# before the chart's objects are made. It needs no role.
serviceAccount:
  name: ""

image:
  repository: ""                  # required: the registry to which you have pushed the image
  tag: ""                         # the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# Members prefer different nodes and zones. With `required`, two members never share a node.
spread: preferred
# With several replicas, lets `kubectl drain` evict only one member at a time.
disruptionBudget: true

# As in a pod. `affinity.podAntiAffinity` replaces `spread`.
nodeSelector: {}
affinity: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}                     # such as azure.workload.identity/use: "true"
# A memory limit is for the server, the agent and a drill together.
resources:
  requests:
    cpu: 100m
    memory: 256Mi
# Where the platform assigns the ids, as OpenShift does, set all three to null.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
