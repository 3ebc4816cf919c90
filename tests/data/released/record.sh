#!/usr/bin/env bash
# Saves what a released binary reads, writes and prints, for tests/system/released.rs:
#
#   record.sh BINARY FOLDER
#
# Run it with the binary of a release only, and never over the files of an older one: they are the promise.
set -euo pipefail
H=$(readlink -f "$1"); mkdir -p "$2"; OUT=$(readlink -f "$2")
W=$(mktemp -d); cd "$W"
unset "${!HOLDFAST@}" "${!ETCD@}" "${!AWS@}"
PIDS=()
stop() { kill "-${2:-TERM}" "$1" 2>/dev/null || true; wait "$1" 2>/dev/null || true; }
clean_up() { for pid in "${PIDS[@]}"; do stop "$pid" KILL; done; cd /; rm -rf "$W"; }
trap clean_up EXIT
wait_for() { # SECONDS COMMAND...
  local end=$((SECONDS + $1)); shift
  until "$@" > /dev/null 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { echo "never came true: $*" >&2; tail -5 ./*.log >&2; exit 1; }
    sleep 0.2
  done
}

# --- a cluster, its vault, its agent ----------------------------------------------------------------------------
CLIENT=http://127.0.0.1:22379; PEER=http://127.0.0.1:22380; PAGES=127.0.0.1:22979
serve() { # FOLDER FLAG...
  local folder=$1; shift
  "$H" server --name n1 --data-dir "$folder" --listen-client-urls $CLIENT --advertise-client-urls $CLIENT \
    --listen-peer-urls $PEER --initial-advertise-peer-urls $PEER --initial-cluster n1=$PEER \
    --snapshot-count 50 --max-snapshots 2 "$@" >> server.log 2>&1 &
  SERVER=$!; PIDS+=("$SERVER")
}
ctl() { "$H" ctl --endpoints $CLIENT "$@"; }
puts() { # PREFIX COUNT VALUE
  for n in $(seq "$2"); do printf 'put %s%s %s-%s\n' "$1" "$n" "$3" "$n"; done | while mapfile -t -n 100 lines && ((${#lines[@]})); do
    { printf '\n'; printf '%s\n' "${lines[@]}"; printf '\n\n'; } | ctl txn > /dev/null
  done
}
serve data
wait_for 30 ctl endpoint health
cat > keys.yaml <<E
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: ["*.*"]
    providers:
      - aesgcm:
          keys:
            - name: released
              secret: $(head -c 32 /dev/urandom | base64)
E
cat > agent.yaml <<E
etcd:
  endpoints: ["$CLIENT"]
vault:
  url: file://$W/vault
  encryptionConfig: keys.yaml
stateDirectory: state
listen: $PAGES
schedule: {rounds: "@yearly", jitter: 0s, retryAfter: 1s, longestRetry: 1s}
retention: {last: 3}
drill: {schedule: "* * * * *", directory: drills}
log: {level: debug}
E
mkdir drills
once() { "$H" agent --once --config agent.yaml >> once.log 2>&1; }
"$H" vault init --config agent.yaml --name released > init.txt
sed -n 's/^  fingerprint  //p' init.txt > fingerprint
ctl lease grant 100000000 > /dev/null
puts /registry/pods/default/p 120 first; once
puts /registry/secrets/default/s 20 first; ctl compaction 3 > /dev/null; once
for round in 3 4 5; do puts /registry/pods/default/p 30 "round$round"; ctl del /registry/pods/default/p$round > /dev/null; once; done
"$H" vault pin --config agent.yaml --reason "kept for the tests" "$("$H" snapshots --config agent.yaml -o json | sed -n 's/.*"number": \([0-9]*\),/\1/p' | tail -1)"

# --- the daemon: a drill that passes, one that cannot be done, damage -------------------------------------------
daemon() { "$H" agent --config "$1" >> daemon.log 2>&1 & DAEMON=$!; PIDS+=("$DAEMON"); }
metric() { curl -sf "http://$PAGES/metrics" | grep -qE "$1"; }
daemon agent.yaml
wait_for 120 metric '^holdfast_drill_passed 1'
stop "$DAEMON"
sed 's|directory: drills|directory: drills, serverBinary: /bin/false|; s/@yearly/* * * * */' agent.yaml > failing.yaml
daemon failing.yaml
puts /registry/pods/default/p 10 later
wait_for 120 metric '^holdfast_drill_passed 0'
wait_for 120 metric '^holdfast_jobs_completed_total\{job="round"\} [1-9]'
stop "$DAEMON"
# The objects of the first snapshots rot: a check leaves a note, the next round stores anew what they held.
segment=$(find vault/c/*/seg -type f -size -64k -printf '%s %p\n' | sort -n | tail -1 | cut -d' ' -f2)
rot() { printf '\x5a\xa5\x5a' | dd of="$segment" bs=1 seek=300 conv=notrunc status=none; }
rot
"$H" vault check --config agent.yaml > check.txt || true
puts /registry/pods/default/p 10 last
daemon failing.yaml
wait_for 150 metric '^holdfast_jobs_completed_total\{job="round"\} [1-9]'
wait_for 120 metric '^holdfast_drill_passed 0'
curl -sf "http://$PAGES/metrics" > "$OUT/agent-metrics.txt"
curl -s "http://$PAGES/healthz" > "$OUT/agent-healthz.txt"
curl -sf "$CLIENT/metrics" | zstd -q -19 -f -o "$OUT/server-metrics.txt.zst"
stop "$DAEMON"
"$H" vault check --config agent.yaml >> check.txt || true

# --- JSON -------------------------------------------------------------------------------------------------------
mkdir -p "$OUT/json"
json() { local name=$1; shift; "$@" 2> /dev/null > "$OUT/json/$name.json" || true; }
on_vault=(--from "file://$W/vault" --keys keys.yaml)
"$H" vault export "${on_vault[@]}" --to snap.db > /dev/null
json snapshots "$H" snapshots "${on_vault[@]}" -o json
json drill "$H" drill "${on_vault[@]}" --no-record -o json
json store-doctor "$H" store doctor "file://$W/doctor" -o json
json utl-snapshot-status "$H" utl snapshot status snap.db -w json
json utl-hashkv "$H" utl hashkv snap.db -w json
while read -ra words; do json "ctl-${words[0]}" "$H" ctl --endpoints $CLIENT "${words[@]:1}" -w json; done <<'E'
get get /registry/pods/default/p1
put put /registry/pods/default/p1 again --prev-kv
del del /registry/pods/default/p2 --prev-kv
endpoint-status endpoint status
endpoint-health endpoint health
endpoint-hashkv endpoint hashkv
member-list member list
lease-list lease list
lease-grant lease grant 1000
alarm-list alarm list
user-add user add one:secret
role-add role add reader
role-grant role grant-permission reader read /registry/
user-grant user grant-role one reader
user-get user get one
user-list user list
role-get role get reader
role-list role list
auth-status auth status
E
ctl user delete one > /dev/null; ctl role delete reader > /dev/null
stop "$SERVER"

# --- what lies on disks -----------------------------------------------------------------------------------------
sed -i "s|$W|SITE|g; s|$CLIENT|CLIENT|g; s|$PAGES|PAGES|g" agent.yaml failing.yaml
grep -rl "$W" state vault && { echo "a path of this machine is among the files" >&2; exit 1; }
tar --sparse -c agent.yaml failing.yaml keys.yaml fingerprint state vault data | zstd -q -19 -f -o "$OUT/site.tar.zst"
# Killed in the middle of its work, with users and authentication.
serve killed
wait_for 30 ctl endpoint health
ctl user add root:secret > /dev/null; ctl role add root > /dev/null; ctl user grant-role root root > /dev/null
puts /registry/pods/default/p 70 value; ctl auth enable > /dev/null
for n in $(seq 60); do ctl --user root:secret put "/after/$n" "$n" > /dev/null; done
stop "$SERVER" KILL
tar --sparse -c killed | zstd -q -19 -f -o "$OUT/killed.tar.zst"
du -ab "$OUT"
