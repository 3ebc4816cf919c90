#!/usr/bin/env bash
# Has a released binary set up a node, recover it, and restore a data directory, for tests/system/released/node.rs:
#
#   record-node.sh BINARY FILE.tar.zst
#
# The archive has the node's /etc, /srv and /var/lib, with the vault, the recovery sheet and both journals. All runs in
# namespaces of its own, where these folders are empty at first. Run it with the binary of a release only.
set -euo pipefail
if [ "${3:-}" != inside ]; then
  [ ! -e "$2" ] || { echo "$2 exists" >&2; exit 1; }
  W=$(mktemp -d); trap 'rm -rf "$W"' EXIT
  PEERS=${HOLDFAST_PEERS:-$HOME/.cache/holdfast/peers}
  mkdir -p "$W"/{bin,etc/systemd/system,run,srv,var/lib}
  cp "$1" "$W/bin/holdfast"; cp "$PEERS/etcd-3.6" "$W/bin/etcd"; cp "$PEERS/etcdctl-3.6" "$W/bin/etcdctl"
  env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin unshare -rmnpuf --mount-proc --kill-child "$0" "$W" - inside
  tar -c --sparse -C "$W" --exclude '*.tmp' etc srv var | zstd -q -19 -o "$2"
  exit
fi

for folder in etc run srv var/lib; do mount --bind "$1/$folder" "/$folder"; done
mount --bind "$1/bin" /usr/local/bin
hostname n1; ip link set lo up; cd /srv
echo root:x:0:0::/root:/bin/sh > /etc/passwd; echo root:x:0: > /etc/group
CLIENT=http://127.0.0.1:2379; PEER=http://127.0.0.1:2380
cat > /etc/systemd/system/etcd.service <<E
[Service]
ExecStart=/usr/local/bin/etcd --name=n1 --data-dir=/var/lib/etcd --listen-client-urls=$CLIENT --advertise-client-urls=$CLIENT --listen-peer-urls=$PEER --initial-advertise-peer-urls=$PEER --initial-cluster=n1=$PEER
E
cat > /usr/local/bin/systemctl <<'E'
#!/bin/bash
unit=${*: -1}; unit=${unit%.service}
runs() { [ -s "/run/$unit.pid" ] && grep -qs . "/proc/$(< "/run/$unit.pid")/cmdline"; }
stop() { ! runs || kill "$(< "/run/$unit.pid")"; while runs; do sleep 0.1; done; }
start() {
  case $unit in
    etcd) line=$(sed -n 's/^ExecStart=//p' /etc/systemd/system/etcd.service) ;;
    holdfast-agent) line='holdfast agent' ;;
  esac
  runs || { $line >> "/run/$unit.log" 2>&1 < /dev/null & echo $! > "/run/$unit.pid"; }
  # The agent's unit has Type=notify.
  [ "$unit" = etcd ] || until compgen -G '/var/lib/holdfast/*.sock' > /dev/null; do runs || exit 1; sleep 0.1; done
}
wants=/etc/systemd/system/multi-user.target.wants
case $1 in
  enable) mkdir -p $wants; ln -sf "../$unit.service" $wants; [ "$2" != --now ] || start ;;
  start) start ;;
  restart) stop; start ;;
  stop) stop ;;
  is-active) runs ;;
esac
E
chmod +x /usr/local/bin/systemctl

systemctl enable --now etcd
etcdctl --dial-timeout 60s --command-timeout 60s put /shop/a stored
holdfast setup /srv/vault --name shop --sheet /srv/sheet.yaml
snapshot=$(holdfast snapshots -o json | sed -n 's/.*"number": \([0-9]*\),/\1/p' | tail -1)

# The recovery takes back a write, replaces etcd's unit, and creates files.
etcdctl put /shop/a "before the recovery"
systemctl stop holdfast-agent
echo '# edited' >> /etc/systemd/system/etcd.service
rm /etc/systemd/system/holdfast-agent.service.d/*.conf
holdfast recover --yes --snapshot "$snapshot" --files-at now
systemctl stop holdfast-agent; systemctl stop etcd

# Two restores of a member whose write-ahead log lies beside its data directory. `first` marks the earlier one.
mkdir restored
restore() {
  holdfast restore --snapshot "$snapshot" --name n2 --peer-url http://127.0.0.2:2380 \
    --data-dir /srv/restored/data --wal-dir /srv/restored/wal
}
restore; touch restored/{data,wal}/first; restore
