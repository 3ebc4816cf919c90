# Configuration of the agent for one cluster. `holdfast setup` writes a short one for you. To use this one on a kubeadm
# control-plane node, change the vault's url below and the key in encryption.yaml. Then run as root:
#   holdfast config check --connect    # checks etcd, the store, the keys and the directories
#   holdfast vault init                # creates the vault; run it once
#   holdfast agent --once              # takes the first snapshot
#   systemctl enable --now holdfast-agent
#
# All commands read this file as /etc/holdfast/agent.yaml. It shows every field. Fields that are commented out or
# marked "default" may be left out. Relative paths are resolved against this file's directory. Durations: 90s, 15m, 36h,
# 7d. Sizes: 512MiB, 16GiB. After a change, run `systemctl reload holdfast-agent`.

etcd:
  # Client URLs. Give those of all members: the agent prefers a healthy follower that has caught up.
  endpoints:
    - https://127.0.0.1:2379
  # The paths that kubeadm uses on a control-plane node. Only this certificate authority is trusted, not the
  # system's. The files are read again for every round, so renewed certificates need no restart.
  caFile: /etc/kubernetes/pki/etcd/ca.crt
  certFile: /etc/kubernetes/pki/etcd/healthcheck-client.crt
  keyFile: /etc/kubernetes/pki/etcd/healthcheck-client.key
  # serverName: etcd.example.com   # the name in the servers' certificates, if it is not the endpoint's host
  # If authentication is enabled in etcd: a user with the role root. A login with a password needs a quorum. A
  # client certificate with the common name `root` works without one, so backups continue when most members are down.
  # user: root
  # passwordFile: etcd-password
  requestTimeout: 10s              # default
  snapshotTimeout: 1h              # default; time limit for the whole snapshot stream
  stallTimeout: 1m                 # default; longest time without a new byte
  hashTimeout: 10m                 # default; time limit for HashKV, which reads the member's whole database
  wholeReading: 1d                 # default; how often all of the database is read although the changes are known; 0s: always
  ignoreV2Keys: false              # default; true: no warning about keys of the v2 API, which no backup contains

vault:
  url: s3://example-backups/production        # or az://, gs://, file:///srv/vault; credentials come from variables
  # replicas: [az://backups/production]       # up to 4 further stores that get a copy of everything
  # clusterId: 00112233445566778899aabbccddeeff   # only needed if the vault holds several clusters
  # A Kubernetes EncryptionConfiguration. The first provider encrypts (wraps) the vault's seeds; all providers can
  # open them.
  encryptionConfig: encryption.yaml
  # The recipient of a recovery key (`holdfast vault recovery-key`). With it, backups continue while the key service is
  # away, and only the recovery key opens them until it is back. Without it, the newest snapshot waits in the spool.
  # Keep it to yourself: with it and write access to the store, one can make a vault that the paper key opens. See
  # ../SECURITY.md.
  # recoveryRecipient: HFPUB-....
  # sealing: none                  # only for a vault that was created without encryption, with `identity` first
  # Records with these key prefixes are neither compressed nor stored together with others.
  sensitivePrefixes:
    - /registry/secrets/
  uploadLimit: 50MiB               # per second; left out: no limit
  compressionLevel: 3              # default; zstd
  # In S3 buckets with object lock: extends the locks of all that a kept snapshot needs. See docs/STORES.md.
  # objectLock:
  #   period: 30d                  # how far ahead locks are set; 10s to 400d
  #   mode: compliance             # default; nobody can lift these locks. Or governance
  #   stores: [s3://example-backups/production]   # left out: the vault and the replicas that are on S3

# Stores this node's certificate authorities, manifests and encryption keys whenever they change. Without them a backup
# brings no cluster back on new machines. With them the vault's key is worth the whole cluster. Older versions cannot
# read a vault that has such files, so upgrade all agents first. Left out: only etcd's data. See docs/RECOVERY.md.
controlPlane:
  # paths: [/etc/haproxy, /etc/keepalived/keepalived.conf]   # further files and folders, as absolute paths
  # exclude: [/etc/kubernetes/super-admin.conf]              # files and folders that are left out, without an alarm
  # root: /host                    # in a container: where the node's folders are mounted; left out: /
  # node: cp1                      # its name in the vault; left out: that of its etcd pod, else the host name

schedule:
  rounds: "@hourly"                # default; a crontab line, Sunday is 0 or 7
  timeZone: UTC                    # default; an IANA name
  jitter: 10m                      # default; each scheduled time is shifted by a part of it, which is fixed for this machine
  retryAfter: 30s                  # default; pause after a failed round; it doubles with each failure
  longestRetry: 15m                # default; longest pause

# Stores every revision between snapshots, and makes the snapshots of them. Left out: only snapshots.
revisionLog:
  recoveryPoint: 5s                # default; time between two uploads, and so about what a disaster loses; 1s to 10m
  window: 1d                       # default; how far back every revision can be restored; up to 35d
  spoolLimit: 2GiB                 # default; what may wait in the state directory while the store is away

# A snapshot is kept if any rule keeps it. Without this section, the hourly, daily, weekly and monthly counts below
# apply, and the newest 24 are kept.
retention:
  hourly: 24
  daily: 7
  weekly: 5
  monthly: 12
  yearly: 0
  last: 24
  within: 12h
  lineages: 30d                    # default; how long the last state of an older history is kept

prune:
  enabled: true                    # default; false: the agent deletes nothing; run `holdfast vault prune` instead
  grace: 72h                       # default; time between marking an object for deletion and deleting it

# Drills restore the newest state into a private sandbox, start a server there, compare the data and remove everything.
# Then they do the same for a random revision, the oldest snapshot or a replica, in turn.
drill:
  schedule: "30 4 * * *"
  # serverBinary: /usr/local/bin/etcd  # left out: the bundled server; a name without a slash is looked up in PATH
  # encryptionConfig: /etc/kubernetes/enc/enc.yaml  # the API server's; it must open every value. Left out: the keys stored by controlPlane
  # apiServerBinary: /usr/local/bin/kube-apiserver  # started on the restored data; under systemd, add drill-api-server.conf
  directory: /var/lib/holdfast/drills  # default; created when needed; holds the whole database unencrypted during a drill
  timeout: 1h                      # default

# Notifications when the cluster is no longer protected, and when it is again: once for each change, also over
# restarts. `holdfast agent --test-hooks` sends a test message.
# hooks:
#   url: https://hooks.example.com/holdfast    # or urlFile: a file with the URL, if that is a secret
#   format: slack                    # left out: our own JSON. Or discord, teams, pagerduty, alertmanager, healthchecks
#   headersFile: hook-headers        # one `Name: value` a line, such as `Authorization: Bearer ...`; mode 0600
#   caFile: hook-ca.crt              # the only certificate authority that is trusted for the url; left out: the system's
#   command: [/usr/local/bin/page, --team, ops]    # gets the same JSON on standard input; runs without a shell, without the stores' secrets and within the limits of the systemd unit
#   receivers:                       # up to 16 further webhooks, each with url or urlFile, format, headersFile and caFile
#     - format: alertmanager
#       url: http://alertmanager.example.com:9093
#     - format: slack
#       name: ops                    # in the log; left out: the format. No two may have the same
#       urlFile: slack-url
#     - format: pagerduty
#       url: https://events.pagerduty.com/v2/enqueue
#       routingKeyFile: pagerduty-key    # the integration key; only for this format
#   heartbeat:                       # gets a GET while the cluster is protected; also urlFile, headersFile and caFile
#     url: https://status.example.com/ping/{host}    # in every URL, {host} is this machine's name
#   interval: 1m                     # default; between two heartbeats, and two calls of alertmanager or healthchecks
#   timeout: 10s                     # default; time limit for one attempt, 1s to 5m
#   afterFailures: 1                 # default; rounds that must fail in a row before a notification
#   deletions: 100                   # also tell when a namespace, a CRD, or this many objects in a minute are deleted; needs revisionLog

spool:
  directory: /var/lib/holdfast/spool   # created if it is missing; default: the state directory; the data is encrypted under a key in memory
  sizeLimit: 16GiB                     # default; a larger snapshot is refused

# The agent's state. It holds the newest commit that was seen, which detects a store that was rolled back.
stateDirectory: /var/lib/holdfast  # default

listen: 127.0.0.1:9979             # /metrics, /healthz, /livez; left out: none

log:
  format: json                     # default: text
  level: info                      # default

shutdownGrace: 30s                 # default; a running round may finish within this time at a stop or a reload
