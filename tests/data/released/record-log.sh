#!/usr/bin/env bash
# Has a released binary write vaults with a revision log, for tests/system/released/logs.rs and remarks.rs:
#
#   record-log.sh BINARY NAME FOLDER SCENE...     the scenes are quota, epochs, files, packs and remarks
#
# FOLDER/NAME-SCENE is the vault. NAME-SCENE.tar.zst has etcd's data directory, the agent's state directory, and what
# etcdctl read at some revisions. The agent's clock is set back by libfaketime, so that no machine finds the vaults to
# be from the future. Run it with the binary of a release only.
set -euo pipefail
H=$(readlink -f "$1"); NAME=$2; OUT=$(readlink -f "$3")
PEERS=${HOLDFAST_PEERS:-$HOME/.cache/holdfast/peers}
FAKE=(env LD_PRELOAD="$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)" FAKETIME=-1000d FAKETIME_DONT_FAKE_MONOTONIC=1)
CLIENT=http://127.0.0.1:22479; PEER=http://127.0.0.1:22480; PAGES=127.0.0.1:22989
unset "${!HOLDFAST@}" "${!ETCD@}" "${!AWS@}"
W=$(mktemp -d); AGENT=; SERVER=
stop() { kill "-${2:-TERM}" "$1" 2>/dev/null || true; wait "$1" 2>/dev/null || true; }
clean_up() { for pid in $AGENT $SERVER; do stop "$pid" KILL; done; cd /; rm -rf "$W"; }
trap clean_up EXIT
wait_for() { # COMMAND...
  local end=$((SECONDS + 60))
  until "$@" > /dev/null 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { echo "never came true: $*" >&2; tail -5 ./*.log >&2; exit 1; }
    sleep 0.1
  done
}
ctl() { "$PEERS/etcdctl-3.6" --endpoints $CLIENT "$@"; }
revision() { ctl get x -w fields | sed -n 's/^"Revision" : //p'; }
shows() { curl -s $PAGES/metrics | grep -x "holdfast_$1"; }
logged() { wait_for shows "log_revision $(revision)"; }
follow() { "${FAKE[@]}" "$H" agent --config agent.yaml >> agent.log 2>&1 & AGENT=$!; wait_for shows "log_active 1"; }
round() { "${FAKE[@]}" "$H" agent --once --config agent.yaml >> once.log 2>&1; }
# Grants a lease whose id is its time to live, so that a state needs no list of leases.
grant() { curl -sf $CLIENT/v3/lease/grant -d "{\"ID\": $1, \"TTL\": $1}"; printf -v LEASE %x "$1"; }
# The lease of a killed agent would keep its successor waiting.
revoke_agent() { for id in $(ctl lease list | grep -v -e found -e '^00000000'); do ctl lease revoke "$id"; done; }
remember() { ctl get "" --prefix -w json > "$1/$(revision).json"; }

prepare() { # SCENE
  SCENE=$NAME-$1
  [ ! -e "$OUT/$SCENE" ] || { echo "$OUT/$SCENE exists" >&2; exit 1; }
  mkdir -p "$W/$1"/{stored,spooled}; cd "$W/$1"
  cat > keys.yaml <<E
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: ["*.*"]
    providers:
      - aesgcm: {keys: [{name: key1, secret: $(printf 0123456789abcdef0123456789abcdef | base64)}]}
E
  cat > agent.yaml <<E
etcd: {endpoints: ["$CLIENT"]}
vault: {url: "file://$PWD/vault", encryptionConfig: keys.yaml}
stateDirectory: state
listen: $PAGES
schedule: {rounds: "@yearly", jitter: 0s}
retention: {last: 100}
prune: {enabled: false}
revisionLog: {recoveryPoint: 1s}
E
}

serve() {
  "$PEERS/etcd-3.6" --data-dir data --listen-client-urls $CLIENT --advertise-client-urls $CLIENT \
    --listen-peer-urls $PEER --initial-advertise-peer-urls $PEER --initial-cluster default=$PEER \
    --quota-backend-bytes $((4 << 20)) >> server.log 2>&1 & SERVER=$!
  wait_for ctl endpoint health
}

begin() { # SCENE
  prepare "$1"; serve
  ctl put /registry/configmaps/shop/first 1
  "${FAKE[@]}" "$H" vault init --config agent.yaml
  round; follow
}

finish() { # MORE_FILES...
  stop "$SERVER"; AGENT=; SERVER=
  cp -r vault "$OUT/$SCENE"
  rm -f data/member/wal/*.tmp
  tar -c --sparse --exclude '*.sock' keys.yaml data state stored spooled "$@" | zstd -q -19 -o "$OUT/$SCENE.tar.zst"
}

# 12 MB are written under a quota of 4 MiB. After each period, the one before it is compacted.
quota() {
  begin quota
  local before=
  for period in $(seq 20); do
    for n in $(seq 12); do
      printf "status $period.$n %.0s" $(seq 4500) | ctl put "/registry/pods/shop/p$((n % 4))"
    done
    printf 'job %.0s' $(seq 10000) | ctl put "/registry/jobs/shop/j$period"
    ctl del "/registry/jobs/shop/j$((period - 1))"
    logged
    [ -z "$before" ] || ctl compact --physical "$before"
    before=$(revision)
    ((period != 13 && period != 20)) || remember stored
  done
  stop "$AGENT"; finish
}

# Two epochs with leases and deletions, a snapshot from the log, and objects that were left in the spool.
epochs() {
  begin epochs
  grant 7000000
  for n in 1 2 3; do ctl put "/registry/events/shop/e$n" "event $n" --lease "$LEASE"; done
  for n in 1 2 3 4; do ctl put "/registry/secrets/shop/s$n" "secret $n"; done
  logged; remember stored
  ctl lease revoke "$LEASE"; ctl del /registry/secrets/shop/s2
  logged; round
  grant 8000000; ctl put /registry/masterleases/cp1 up --lease "$LEASE"
  logged; remember stored; stop "$AGENT"

  ctl put /registry/configmaps/shop/first "while no agent ran"
  follow; logged; ctl compact --physical "$(revision)"
  grant 9000000; ctl put /registry/events/shop/e1 again --lease "$LEASE"
  ctl del /registry/secrets/ --prefix; ctl put /registry/secrets/shop/s4 back
  logged; remember stored

  mv vault away; ctl put /registry/configmaps/shop/spooled 1; remember spooled
  wait_for eval '! shows "log_spool_bytes 0"'
  stop "$AGENT" KILL; mv away vault
  revoke_agent
  finish
}

# Two versions of a node's files, a log, a drill's report, and the status of an agent that has stopped.
files() {
  begin files
  stop "$AGENT"
  local pki=node/etc/kubernetes/pki
  mkdir -p $pki node/etc/kubernetes/manifests node/etc/more node/var/lib/kubelet "node$PWD" drills
  for name in ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key; do printf %s $name > $pki/$name; done
  "${FAKE[@]}" openssl req -x509 -newkey ed25519 -nodes -keyout unused.key -subj /CN=kubernetes -days 60000 -out $pki/ca.crt
  echo '{kind: Pod, spec: {containers: [{image: "kube-apiserver:v1.34.3", command: [kube-apiserver]}]}}' \
    > node/etc/kubernetes/manifests/kube-apiserver.yaml
  : > node/var/lib/kubelet/config.yaml
  printf first > node/etc/more/haproxy.cfg
  echo 'controlPlane: {root: node, node: cp1, paths: /etc/more}' >> agent.yaml
  cp agent.yaml keys.yaml "node$PWD"
  ctl del /registry/configmaps/shop/first
  ctl put /registry/namespaces/default '{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"default"}}'
  round
  printf second > node/etc/more/haproxy.cfg
  ctl put /shop/a 1; round
  follow; ctl put /shop/a 2; logged; remember stored
  ctl del /shop/a; ctl put /shop/b 1; logged; remember stored
  "${FAKE[@]}" "$H" drill --config agent.yaml
  stop "$AGENT"
  "${FAKE[@]}" "$H" status --config agent.yaml -o json > status.json || true
  finish node status.json
}

# A member of `holdfast run`: its claim, two epochs, packs beside their originals, and a drill's report.
packs() {
  prepare packs
  member() {
    "${FAKE[@]}" "$H" run --config agent.yaml --name default --data-dir data --initial-cluster default=$PEER \
      --listen-client-urls $CLIENT --advertise-client-urls $CLIENT --quota-backend-bytes $((4 << 20)) \
      >> server.log 2>&1 & SERVER=$!
    wait_for shows "log_active 1"
  }
  on_vault() { "${FAKE[@]}" "$H" "$@" --config agent.yaml; }
  "${FAKE[@]}" "$H" vault init --config agent.yaml
  member
  ctl put /registry/configmaps/shop/first 1
  grant 7000000
  for n in 1 2 3; do
    ctl put "/registry/events/shop/e$n" "event $n" --lease "$LEASE"; ctl put "/registry/secrets/shop/s$n" "secret $n"
    logged
  done
  remember stored
  ctl del /registry/secrets/shop/s2; logged; on_vault backup
  stop "$SERVER"; member
  ctl lease revoke "$LEASE"; logged; remember stored
  ctl put /registry/secrets/shop/s2 back; logged; on_vault backup
  on_vault vault pack --yes
  ctl put /registry/configmaps/shop/first "after the packs"; logged; remember stored
  on_vault drill
  stop "$SERVER"
  finish
}

# What is stored in texts and observations: the skew of the clock, revisions that etcd has lost, a database near its
# quota, and the age of drilled data. Two nodes have different policies.
remarks() {
  prepare remarks; serve
  on_vault() { "${FAKE[@]}" "$H" "$@" --config agent.yaml; }
  echo 'care: {dataDir: data}' >> agent.yaml
  sed -e 's/^stateDirectory:.*/stateDirectory: other/' \
    -e 's|^schedule:.*|schedule: {rounds: "@hourly", timeZone: Europe/Berlin}|' \
    -e 's/^retention:.*/retention: {last: 2, daily: 30}/' -e 's/^prune:.*/prune: {enabled: false, grace: 100h}/' \
    -e 's/^revisionLog:.*/revisionLog: {window: 9d}/' agent.yaml > other.yaml
  on_vault vault init
  for n in $(seq 2 9); do printf "revision $n %.0s" $(seq 20) | ctl put "/shop/k$n"; done
  round; remember stored
  "${FAKE[@]}" "$H" backup --config other.yaml
  on_vault drill
  later() { env "${FAKE[@]:1}" FAKETIME=-997d "$H" "$@" --config agent.yaml; }
  later drill; later drills -o json > drills.json || true

  # The records share one page, which loses revisions 5 and 6.
  stop "$SERVER"
  "$PEERS/bbolt" compact -o compact.db data/member/snap/db
  local offset; offset=$(grep -m1 -boa /shop/k2 compact.db | cut -d: -f1)
  rm data/member/snap/db
  "$PEERS/bbolt" surgery clear-page-elements compact.db --pageId $((offset / 4096)) --from-index 3 --to-index 5 \
    --output data/member/snap/db
  serve
  until (($(ctl endpoint status -w fields | sed -n 's/^"DBSize" : //p') > 3200000)); do
    printf 'ballast %.0s' $(seq 5000) | ctl put /ballast
  done
  round || true
  follow; ctl put /shop/last 1; logged; remember stored
  examined() { { on_vault status -o json || true; } | tee status.json | grep '"kind": "space"'; }
  wait_for examined
  # An agent that stops withdraws the figure of its free disk space.
  stop "$AGENT" KILL; examined; revoke_agent
  finish other drills.json status.json
}

for scene in "${@:4}"; do "$scene" > /dev/null; done
