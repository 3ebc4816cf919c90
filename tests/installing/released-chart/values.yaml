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
  revisionLog:
    recoveryPoint: 5s
  listen: 127.0.0.1:9979

# A Secret with the key `encryption.yaml`. Keep a copy of it off the cluster: the Secret is lost with the cluster that it
# is to restore.
#   kubectl -n NAMESPACE create secret generic holdfast-keys --from-file=encryption.yaml
keysSecret: holdfast-keys

# A Secret whose keys become environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and so on.
credentialsSecret: ""

image:
  repository: holdfast                       # `make image` builds it; push it to a registry of yours
  tag: ""                                    # the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# kubeadm's certificates, and the agent's state on the node.
certificatesDirectory: /etc/kubernetes/pki/etcd
stateDirectory: /var/lib/holdfast

nodeSelector:
  node-role.kubernetes.io/control-plane: ""
tolerations:
  - operator: Exists
resources:
  requests:
    cpu: 50m
    memory: 128Mi
priorityClassName: system-node-critical
podAnnotations: {}
