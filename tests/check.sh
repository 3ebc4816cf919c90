#!/usr/bin/env bash
# The stages of `make check`, a table of their results and times, and the last lines of those that failed.
# A stage that fails does not end the run.
#
#   tests/check.sh             the regular stages, and the slow ones that are due
#   tests/check.sh --all       all stages
#   tests/check.sh STAGE...    `tools`, `build` and these
#
# A slow stage is due unless it has passed on this machine with the same inputs. SEED chooses one that runs anyway, and
# the inputs of the property tests; its default comes from the commit.
# A stage exits with 77 if this machine cannot run all of it. With CI set, that is a failure, except for `recovery`.
# shellcheck disable=SC2317,SC2329  # the stages are called by their names
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

regular=(lint test upstream lifecycle monitoring packages)
# `install` replaces the binary, so it is the last.
slow=(runbooks recovery common faults e2e install)
declare -A inputs=(
  [runbooks]='docs/runbooks tests/runbooks* etc/*.yaml systemd src restore/src ctl/src'
  [recovery]='tests/recovery* restore/src/recover* restore/src/node/control_plane* src/cli/recover.rs src/cli/setup*'
  [common]='server/src server/*/src/* server/api/proto tests/conformance tests/peers/build.sh'
  [faults]='server/src/engine* server/src/peer* server/*/src/* tests/src/bin/faults tests/src/history.rs tests/src/workload.rs'
  [e2e]='server/src/config* server/src/run* tests/conformance tests/peers/build.sh'
  [install]='Cargo.lock *Cargo.toml *build.rs tests/installing.sh'
)

programs=$(realpath -m "${CARGO_TARGET_DIR:-target}/debug")
export HOLDFAST_BIN=$programs/holdfast
stamps=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/passed
seed=${SEED:-$((16#$(git rev-parse --short=7 HEAD 2>/dev/null || echo 1)))}
[[ $seed =~ ^(0|[1-9][0-9]{0,17})$ ]] ||
  { echo "check: SEED is $seed; it must be a decimal number of at most 18 digits without leading zeros" >&2; exit 2; }
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$seed}

stage_tools() { tests/packages.sh && tests/peers/build.sh && tests/peers/build.sh helm etcd-suites cargo-deny kube-apiserver; }
stage_build() { "${CARGO:-cargo}" test --workspace --locked --no-run && make development-binary; }
stage_lint() { make lint && tests/conformance/test_run.py; }
stage_test() { make test T=; }
stage_upstream() { tests/run.sh upstream; }
stage_lifecycle() { "$programs/lifecycle" --holdfast "$HOLDFAST_BIN" --seed 1 --seconds 120; }
stage_monitoring() { tests/monitoring.sh; }
stage_packages() { tests/installing.sh package image chart; }
stage_runbooks() { tests/runbooks.py; }
stage_recovery() { tests/recovery.py --turn "$((seed / 6))"; }
stage_install() { tests/installing.sh cargo; }

suite() { tests/conformance/run.py --ours "$HOLDFAST_BIN" --ours-only --seed "$seed" --suites "$@"; }
stage_common() { suite common; }
# The tests that are left out assert times that a build without optimisation misses; `make conformance` runs them.
stage_e2e() { suite e2e --skip 'WatchDelay|TinySnapshotCatchup|ConcurrentOperation|AuthFromKeyPerm' --seconds 120; }
stage_faults() {
  local pairs=('kill,clock-jump' 'partition,kill' 'pause,packet-loss' 'power-loss,delay')
  "$programs/faults" --holdfast "$HOLDFAST_BIN" --only "${pairs[seed % 4]}" --members 3 --calls 10000 --rounds 2 --seed "$seed"
}

# A hash of the names and contents of a stage's inputs. Fails outside a repository.
digest() {
  local paths
  read -ra paths <<<"${inputs[$1]}"
  git ls-files -z --cached --others --exclude-standard -- "${paths[@]}" | grep -z . | sort -z | xargs -0 sha256sum | sha256sum
}

declare -A digests results
due=()
for stage in "${slow[@]}"; do
  digests[$stage]=$(digest "$stage" 2>/dev/null) || digests[$stage]=
  [ -n "${digests[$stage]}" ] && [ "${digests[$stage]}" = "$(cat "$stamps/$stage" 2>/dev/null)" ] || due+=("$stage")
done
case "$*" in
  --all) set -- "${regular[@]}" "${slow[@]}" ;;
  '') set -- "${regular[@]}" "${due[@]}" "${slow[seed % ${#slow[@]}]}" ;;
esac
for stage in "$@"; do
  declare -F "stage_$stage" >/dev/null || { echo "check: no stage $stage; there are: ${regular[*]} ${slow[*]}" >&2; exit 2; }
done
# It takes its list of tests from that stage.
[[ " $* " != *" upstream "* ]] || set -- test "$@"

status=0
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
run() { # stage
  local began=$SECONDS result
  echo "check: $1"
  # A stage that fails in its turn stays due.
  rm -f "$stamps/$1"
  # The rig needs cgroup v1, which CI cannot install.
  [ "$1" != recovery ] || local CI=
  "stage_$1" > >(tee "$logs/$1") 2>&1
  case $?${CI:+ in CI} in
    0*) result=passed ;;
    77) result='skipped, at least in part' ;;
    '77 in CI') result='FAILED: CI must skip nothing' status=1 ;;
    *) result=FAILED status=1 ;;
  esac
  printf -v "results[$1]" '%3d:%02d  %s' $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)) "$result"
  [ "$result" = passed ] || return 1
  [ -z "${digests[$1]:-}" ] || { mkdir -p "$stamps" && echo "${digests[$1]}" >"$stamps/$1"; }
}

trap 'exit 130' INT
if run tools && run build; then
  for stage in "${regular[@]}" "${slow[@]}"; do
    [[ " $* " != *" $stage "* ]] || run "$stage"
  done
else
  status=1
fi
printf '\ncheck: %d:%02d minutes, SEED=%s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$seed"
for stage in tools build "${regular[@]}" "${slow[@]}"; do
  printf '  %-11s %s\n' "$stage" "${results[$stage]:-        not run}"
done
for stage in "${!results[@]}"; do
  [[ ${results[$stage]} != *FAILED* ]] || { echo "check: $stage ended with"; tail -n 30 "$logs/$stage"; }
done
# After some errors Bash leaves a loop and goes on with the script.
(($# > 0)) || status=1
for stage in "$@"; do [ -n "${results[$stage]:-}" ] || status=1; done
exit "$status"
