# Three etcd members on one machine that back themselves up and heal themselves.
#
# Load the image that `make image` builds. Copy ../encryption.yaml to this folder, and replace its
# secret with the output of `head -c 32 /dev/urandom | base64`. Then:
#
#   chmod 640 encryption.yaml
#   sudo chgrp 65532 encryption.yaml
#   docker volume create holdfast-vault
#   docker compose up --detach --wait
#   docker compose exec etcd-1 holdfast member status
#
# There is no TLS and no login, so the client ports are published only to this machine.
name: holdfast

x-container: &container
  image: ${HOLDFAST_IMAGE:-holdfast:0.2.0}
  # This user owns /data and /vault in the image, and a new named volume takes that owner. If you
  # mount a folder of the host there instead, run `chown 65532:65532` on it.
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    HOLDFAST_CONFIG: /etc/holdfast/agent.yaml
    # For `holdfast drill` under `docker compose exec`.
    TMPDIR: /data
  # The credentials of a bucket.
  env_file:
    - {path: agent.env, required: false}
  configs:
    - {source: agent, target: /etc/holdfast/agent.yaml}
  secrets:
    - {source: keys, target: /etc/holdfast/encryption.yaml}

x-member: &member
  <<: *container
  command:
    - run
    - --initial-cluster
    - etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    - --data-dir=/data/etcd
    - --listen-metrics-urls=http://0.0.0.0:2381
  # Not required, because members with data must also start while the store is down.
  depends_on:
    create-vault: {condition: service_completed_successfully, required: false}
  restart: unless-stopped
  # A member stores its last writes before it stops.
  stop_grace_period: 90s
  healthcheck:
    test: [CMD, holdfast, member, status]
    interval: 5s
    start_period: 10m

services:
  # Runs at every `up`. If the members have lost their data, check the vault's address first: with
  # a new vault they start empty.
  create-vault:
    <<: *container
    command: [vault, init, --if-missing]
    volumes: ["vault:/vault"]
  etcd-1:
    <<: *member
    hostname: etcd-1
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["etcd-1:/data", "vault:/vault"]
  etcd-2:
    <<: *member
    hostname: etcd-2
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd-2:/data", "vault:/vault"]
  etcd-3:
    <<: *member
    hostname: etcd-3
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd-3:/data", "vault:/vault"]

configs:
  agent: {file: agent.yaml}

secrets:
  keys: {file: encryption.yaml}

volumes:
  etcd-1:
  etcd-2:
  etcd-3:
  # External, so that `docker compose down --volumes` leaves the backups alone.
  vault: {name: holdfast-vault, external: true}
