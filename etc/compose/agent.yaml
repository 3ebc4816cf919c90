# The same for all members of compose.yaml. docs/reference/configuration.md lists all fields.

etcd:
  endpoints:
    - http://127.0.0.1:2379

vault:
  # This volume is lost with the machine. Before the first start, write s3://bucket/prefix instead,
  # and put the credentials into agent.env in this folder.
  url: /vault/etcd
  encryptionConfig: encryption.yaml

run:
  # Whose vault it is. Give each copy of this folder another name.
  installation: compose/holdfast

stateDirectory: /data/agent
listen: 0.0.0.0:9979
