# The agent's configuration for a kubeadm node, read as /etc/holdfast/agent.yaml.
# `holdfast setup` or `holdfast config init` writes such a file for you, and
# docs/reference/configuration.md lists all fields.
#
# Change the vault's url, and then run as root:
#   holdfast backup --init
#   holdfast config check --connect
#   holdfast drill
#   systemctl enable --now holdfast-agent

etcd:
  endpoints:
    - https://127.0.0.1:2379
  caFile: /etc/kubernetes/pki/etcd/ca.crt
  certFile: /etc/kubernetes/pki/etcd/healthcheck-client.crt
  keyFile: /etc/kubernetes/pki/etcd/healthcheck-client.key

vault:
  url: s3://example-backups/production
  encryptionConfig: encryption.yaml

# Stores this node's CAs, manifests and keys. Remove it outside Kubernetes.
controlPlane:

listen: 127.0.0.1:9979
