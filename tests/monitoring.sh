#!/usr/bin/env bash
# Checks etc/prometheus and etc/grafana: promtool's own tests, and then every query against a real Prometheus that
# scrapes a real agent, a console and etcd 3.6. Takes less than a minute.
#
#   HOLDFAST_BIN     the binary; default target/debug/holdfast
#   HOLDFAST_PEERS   where etcd-3.6 is; default ${XDG_CACHE_HOME:-~/.cache}/holdfast/peers
#
# Exits with 77 where prometheus is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

holdfast=$(realpath "${HOLDFAST_BIN:-target/debug/holdfast}")
etcd=${HOLDFAST_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/peers}/etcd-3.6
rules=$PWD/etc/prometheus

say() { printf 'monitoring: %s\n' "$*" >&2; }

for program in "$holdfast" "$etcd"; do
  [ -x "$program" ] || { say "$program is missing: run \`cargo build\` and \`make peers\`"; exit 1; }
done
for program in prometheus promtool; do
  command -v "$program" >/dev/null || { say "SKIPPED: $program is missing: run \`make packages\`"; exit 77; }
done

work=$(mktemp -d)
pids=()
finish() {
  local status=$?
  trap - EXIT
  if [ ${#pids[@]} -gt 0 ]; then
    kill "${pids[@]}" 2>/dev/null || true
    wait "${pids[@]}" 2>/dev/null || true
  fi
  if [ "$status" != 0 ]; then tail -n 5 "$work"/*.log >&2 || true; fi
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT
trap 'exit 130' INT TERM

start() { # name command...
  local name=$1
  shift
  "$@" >"$work/$name.log" 2>&1 &
  pids+=($!)
}

# Until the command succeeds, for 30 seconds at most.
wait_for() { # what command...
  local what=$1 end=$((SECONDS + 30))
  shift
  until "$@" >/dev/null 2>&1; do
    if [ "$SECONDS" -ge "$end" ]; then say "$what does not come up"; return 1; fi
    sleep 0.2
  done
}

answers() { # url
  python3 -c 'import sys, urllib.request as r; r.build_opener(r.ProxyHandler({})).open(sys.argv[1], timeout=5)' "$1"
}

promtool check rules "$rules"/*.rules.yaml

# All at once, so that no port is given twice.
read -r client peer agent console web < <(python3 - <<'PYTHON'
import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(5)]
print(*[one.getsockname()[1] for one in sockets])
PYTHON
)

cat >"$work/keys.yaml" <<EOF
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: ["*.*"]
    providers: [{aesgcm: {keys: [{name: test, secret: "$(head -c 32 /dev/urandom | base64)"}]}}]
EOF
# Without anything to remember, the agent takes a snapshot and proves it at once.
cat >"$work/agent.yaml" <<EOF
etcd: {endpoints: ["http://127.0.0.1:$client"]}
vault: {url: vault, encryptionConfig: keys.yaml}
schedule: {rounds: "@hourly"}
revisionLog: {recoveryPoint: 1s}
drill: {schedule: "@daily", directory: drills}
stateDirectory: state
listen: 127.0.0.1:$agent
EOF
head -c 32 /dev/urandom | base64 >"$work/token"
chmod 600 "$work"/*.yaml "$work/token"
cat >"$work/prometheus.yaml" <<EOF
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: ["$rules/*.rules.yaml"]
scrape_configs:
  - {job_name: holdfast, static_configs: [{targets: ["127.0.0.1:$agent"]}]}
  - {job_name: backup-console, authorization: {credentials_file: token}, static_configs: [{targets: ["127.0.0.1:$console"]}]}
  - {job_name: etcd, static_configs: [{targets: ["127.0.0.1:$client"]}]}
EOF

start etcd "$etcd" --data-dir "$work/etcd" \
  --listen-client-urls "http://127.0.0.1:$client" --advertise-client-urls "http://127.0.0.1:$client" \
  --listen-peer-urls "http://127.0.0.1:$peer" --initial-advertise-peer-urls "http://127.0.0.1:$peer" \
  --initial-cluster "default=http://127.0.0.1:$peer"
wait_for etcd answers "http://127.0.0.1:$client/health"
"$holdfast" vault init --config "$work/agent.yaml" >"$work/init.log" 2>&1
start agent "$holdfast" agent --config "$work/agent.yaml"
start console "$holdfast" console --config "$work/agent.yaml" --listen "127.0.0.1:$console" --refresh 1s \
  --metrics-token-file "$work/token"
start prometheus prometheus --config.file "$work/prometheus.yaml" --storage.tsdb.path "$work/data" \
  --web.listen-address "127.0.0.1:$web" --log.level warn

# Beside the others, which gather samples meanwhile.
promtool test rules "$rules"/*.rules.test.yaml

wait_for Prometheus answers "http://127.0.0.1:$web/-/ready"
python3 - "http://127.0.0.1:$web" "http://127.0.0.1:$agent" "http://127.0.0.1:$client" <<'PYTHON'
"""Asks Prometheus every query of the dashboard and of the rules."""
import json, re, sys, time, urllib.error, urllib.parse, urllib.request

prometheus, agent, etcd = sys.argv[1:]
deadline = time.monotonic() + 30
# What the page of a healthy agent may lack: nothing has failed yet, and neither a certificate nor
# an object lock is configured here.
QUIET = {
    "holdfast_jobs_failed_total",
    "holdfast_care_findings",
    "holdfast_certificate_expiry_seconds",
    "holdfast_object_lock_overdue_timestamp_seconds",
    "holdfast_fleet_address_failed",
    # Of `holdfast run`; tests/appliance/scenarios.py reads them.
    "holdfast_member_phase",
    "holdfast_member_recovery_timestamp_seconds",
}
NAME = r"\b(?:up\b|(?:holdfast|etcd)_\w+)"

direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
failures = []


def read(url, data=None):
    with direct.open(url, data, timeout=10) as answer:
        return answer.read().decode()


def ask(path, **form):
    """The data of an answer, or ValueError with Prometheus' reason."""
    data = urllib.parse.urlencode(form).encode() if form else None
    try:
        return json.loads(read(f"{prometheus}/api/v1/{path}", data))["data"]
    except urllib.error.HTTPError as error:
        raise ValueError(json.loads(error.read())["error"]) from None


def numbers(query):
    """What it gives, without what is no number."""
    return [one for one in ask("query", query=query)["result"] if one["value"][1] != "NaN"]


def check(name, query, names):
    """The query succeeds, and gives data if the agent and etcd have all metrics that it names."""
    unknown = sorted(set(names) - known - QUIET)
    if unknown:
        failures.append(f"{name}: neither the agent nor etcd has {', '.join(unknown)}: {query}")
        return
    may_be_empty = not names or not QUIET.isdisjoint(names)
    # Some scrapes; one query that never gives data leaves time for the others.
    patience = min(time.monotonic() + 5, deadline)
    while True:
        try:
            if numbers(query) or may_be_empty:
                return
        except ValueError as error:
            failures.append(f"{name}: {error}: {query}")
            return
        if time.monotonic() > patience:
            failures.append(f"{name}: no data: {query}")
            return
        # Rates of what etcd writes need something that is written.
        read(f"{etcd}/v3/kv/put", b'{"key": "YQ==", "value": "YQ=="}')
        time.sleep(0.2)


DRILLED = 'holdfast_jobs_completed_total{exported_job="drill"} and on () holdfast_fleet_verdict{verdict="good"} == 1'
while not numbers(DRILLED):
    if time.monotonic() > deadline:
        sys.exit("monitoring: agent and console do not show a snapshot and a drill:\n" + read(f"{agent}/metrics"))
    time.sleep(0.2)

# Most names stand on the pages also where there is no sample.
pages = read(f"{agent}/metrics") + read(f"{etcd}/metrics")
types = re.findall(r"^# TYPE (\S+) (\S+)", pages, re.M)
known = {"up"} | {one["metric"]["__name__"] for one in numbers('{job="backup-console"}')}
for name, kind in types:
    endings = {"histogram": ["_bucket", "_sum", "_count"], "counter": ["", "_total"], "info": ["_info"]}
    known |= {name + ending for ending in endings.get(kind, [""])}

rules = [rule for group in ask("rules")["groups"] for rule in group["rules"]]
for rule in rules:
    name, query = f"rule {rule['name']} ({rule['labels']['severity']})", rule["query"]
    # All is well, so the whole gives nothing: its parts must.
    check(name, query, [])
    for part in re.findall(NAME + r"(?:\{.*?\})?", query):
        check(name, part, re.findall("^" + NAME, part))

with open("etc/grafana/holdfast.json", encoding="utf-8") as file:
    dashboard = json.load(file)
variables = {}
for variable in dashboard["templating"]["list"]:
    if variable["type"] == "query":
        metric, label = re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]["query"]).groups()
        found = {one["metric"][label] for one in numbers(metric)}
        if not found:
            failures.append(f"variable {variable['name']}: no data: {variable['query']['query']}")
        variables[variable["name"]] = "|".join(sorted(found))
variables["__rate_interval"] = "1m"
panels = [panel for panel in dashboard["panels"] if panel["type"] != "row"]
queries = [(panel["title"], target["expr"]) for panel in panels for target in panel["targets"]]
for title, query in queries:
    for variable, value in variables.items():
        query = query.replace(f"${variable}", value)
    check(f"panel {title!r}", query, re.findall(NAME, query))

# The agent is well: it has a backup, proven a moment ago.
# Alerts of the console are pending from before that, until the next evaluation.
settled = time.monotonic() + 15
while any("Holdfast" in one["labels"]["alertname"] for one in ask("alerts")["alerts"]) and time.monotonic() < settled:
    time.sleep(0.2)
for alert in ask("alerts")["alerts"]:
    if alert["labels"]["alertname"].startswith("Holdfast"):
        failures.append(f"rule {alert['labels']['alertname']}: {alert['state']} though all is well")

for failure in failures:
    print(f"monitoring: {failure}", file=sys.stderr)
if failures:
    sys.exit(1)
print(f"monitoring: {len(rules)} rules and {len(queries)} queries of the dashboard: all well")
PYTHON
