#!/usr/bin/env bash
# The stages of `make check`, a table of their results and times, the slowest tests, and the last lines of the stages that
# failed. A stage that fails does not end the run.
#
#   tests/check.sh             the regular stages, one slow stage and a quarter of the long tests; tests for which any
#                              etcd will do run on one server
#   tests/check.sh --all       all stages and all tests, on both servers
#   tests/check.sh STAGE...    `tools`, `build` and these
#
# SEED chooses the slow stage, the long tests, the server, and the inputs of the property tests and of the simulator. Its
# default comes from the commit.
# A stage exits with 77 if this machine cannot run all of it. With CI set, that is a failure, except for `recovery`.
# shellcheck disable=SC2317,SC2329  # the stages are called by their names
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

regular=(test lint upstream lifecycle salvage members appliance monitoring packages)
# `install` replaces the binary, so it is the last.
slow=(runbooks recovery kube common faults e2e install)
# What each stage needs of tests/peers/build.sh. `upstream` also needs all that it builds by default.
declare -A tools=(
  [lint]=cargo-deny [upstream]='kube-apiserver kubectl' [lifecycle]=etcd-3.6 [monitoring]=etcd-3.6 [packages]=helm
  [salvage]=etcd-3.6 [members]='etcd-3.6 etcd-3.5' [appliance]=etcd-3.6 [runbooks]='etcd-3.6 versitygw' [recovery]='etcd-3.6 versitygw helm'
  [kube]='etcd-3.6 kube-apiserver kube-controller-manager kubectl helm'
  [common]='etcd-3.6 etcd-3.5 etcd-suites' [e2e]='etcd-3.6 etcd-3.5 etcd-suites'
)

programs=$(realpath -m "${CARGO_TARGET_DIR:-target}/debug")
export HOLDFAST_BIN=$programs/holdfast
seed=${SEED:-$((16#$(git rev-parse --short=7 HEAD 2>/dev/null || echo 1)))}
[[ $seed =~ ^(0|[1-9][0-9]{0,17})$ ]] ||
  { echo "check: SEED is $seed; it must be a decimal number of at most 18 digits without leading zeros" >&2; exit 2; }
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$seed}
# The agent's simulator needs a minute for these. A number, unlike a time, gives the same schedules on every machine.
export SIM_FIRST=$seed SIM_COUNT=2

stage_tools() {
  local stage names
  tests/packages.sh || return
  ! is_chosen upstream || tests/peers/build.sh || return
  for stage in "${chosen[@]}"; do
    read -ra names <<<"${tools[$stage]:-}"
    ((${#names[@]} == 0)) || tests/peers/build.sh "${names[@]}" || return
  done
}
stage_build() { "${CARGO:-cargo}" test --workspace --locked --no-run && make development-binary; }
stage_test() { make test T=; }
stage_lint() {
  # Clippy locks Cargo's folder, which would keep the tests from starting.
  while is_chosen test && [ ! -e "$logs/test.result" ] && ! grep -qs '^running [0-9]' "$logs/test"; do sleep 1; done
  make lint && tests/conformance/test_run.py
}
stage_upstream() { tests/run.sh upstream; }
lifecycle() { "$programs/lifecycle" --holdfast "$HOLDFAST_BIN" "$@"; }
stage_lifecycle() {
  # The time reaches only the first seeds. These steps are rare cases of later ones.
  lifecycle --seed 135 --steps wipe:10 && lifecycle --seed 246 --steps write:10,start,fill:1 &&
    lifecycle --seed 1 --steps users:1,gap:9,roll-back:1,hole:4 && lifecycle --seed 1 --seconds 80
}
stage_salvage() {
  tests/salvage.py --versions 3.6 --periods 2 --cuts 6 && tests/salvage.py --versions 3.6 --history 0 3 5 27 44 56 62 95 346 &&
    tests/salvage.py --versions 3.6 --refusals --history 8 35 1 2 3
}
# On a busy machine a command may be late, but without its limits it is silent for minutes.
stage_members() { tests/members.py --seed "$((seed % 36))" --count 2 && tests/silence.py --seconds 45 --at-once 30; }
stage_appliance() { tests/appliance.py --turn "$((seed / ${#slow[@]}))"; }
stage_monitoring() { tests/monitoring.sh; }
stage_packages() { tests/installing.sh package image chart; }
stage_runbooks() { tests/runbooks.py; }
stage_recovery() { tests/recovery.py --turn "$((seed / ${#slow[@]}))"; }
stage_kube() { tests/run.sh kube && tests/installing.sh upgrades; }
stage_install() { tests/installing.sh cargo; }

suite() { tests/conformance/run.py --ours "$HOLDFAST_BIN" --ours-only --seed "$seed" --suites "$@"; }
stage_common() { suite common; }
# The tests that are left out assert times that a build without optimisation misses; `make conformance` runs them.
stage_e2e() { suite e2e --skip 'WatchDelay|TinySnapshotCatchup|ConcurrentOperation|AuthFromKeyPerm' --seconds 120; }
stage_faults() {
  local pairs=('kill,clock-jump' 'partition,kill' 'pause,packet-loss' 'power-loss,delay')
  "$programs/faults" --holdfast "$HOLDFAST_BIN" --only "${pairs[seed % 4]}" --members 3 --calls 10000 --rounds 2 --seed "$seed"
}

is_chosen() { [[ " ${chosen[*]} " = *" $1 "* ]]; }
result() { cat "$logs/$1.result" 2>/dev/null || echo '        not run'; }

run() { # stage
  is_chosen "$1" || return 0
  local began=$SECONDS result
  echo "check: $1"
  # The rig needs cgroup v1, which CI cannot install.
  [ "$1" != recovery ] || local CI=
  "stage_$1" > >(tee "$logs/$1") 2>&1
  case $?${CI:+ in CI} in
    0*) result=passed ;;
    77) result='skipped, at least in part' ;;
    '77 in CI') result='FAILED: CI must skip nothing' ;;
    *) result=FAILED ;;
  esac
  printf '%3d:%02d  %s\n' $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)) "$result" >"$logs/$1.result"
}

run_each() { # stage...
  local stage
  for stage in "$@"; do run "$stage"; done
}

# Runs the first stage beside the others, and prints their output afterwards. A pipeline does that; a background job would
# ignore Ctrl-C.
side_by_side() { # stage stage...
  is_chosen "$1" || { run_each "${@:2}"; return; }
  { run "$1" >&3 3>&- | run_each "${@:2}" >"$logs/beside" </dev/null 3>&-; } 3>&1
  cat "$logs/beside"
}

servers=(bundled upstream)
unset HOLDFAST_ONE_SERVER HOLDFAST_TURN
case "$*" in
  --all) set -- "${regular[@]}" "${slow[@]}" ;;
  '')
    set -- "${regular[@]}" "${slow[seed % ${#slow[@]}]}"
    export HOLDFAST_ONE_SERVER=${servers[seed % 2]} HOLDFAST_TURN=$((seed / 2))
    ;;
esac
for stage in "$@"; do
  declare -F "stage_$stage" >/dev/null || { echo "check: no stage $stage; there are: ${regular[*]} ${slow[*]}" >&2; exit 2; }
done
chosen=(tools build "$@")
# `upstream` takes its list of tests from `test`.
! is_chosen upstream || chosen+=(test)

logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
trap 'exit 130' INT
side_by_side build tools
if [[ $(result build) = *passed && $(result tools) = *passed ]]; then
  side_by_side test lint
  run upstream
  # These wait for their servers much of the time.
  side_by_side lifecycle salvage members appliance monitoring packages
  run_each "${slow[@]}"
fi

printf '\ncheck: %d:%02d minutes, SEED=%s, server: %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$seed" "${HOLDFAST_ONE_SERVER:-both}"
for stage in build tools "${regular[@]}" "${slow[@]}"; do printf '  %-11s %s\n' "$stage" "$(result "$stage")"; done
for stage in test upstream kube; do
  sed -n "s/^test \([^ ]*\) .* <\([0-9]*\)\.[0-9]*s>$/\2 $stage \1/p" "$logs/$stage" 2>/dev/null
done | sort -rn | awk 'NR == 1 { print "check: the slowest tests" } NR <= 10 { printf "  %4d s  %-9s %s\n", $1, $2, $3 }'
for stage in build tools "${regular[@]}" "${slow[@]}"; do
  [[ $(result "$stage") != *FAILED* ]] || { echo "check: $stage ended with"; tail -n 30 "$logs/$stage"; }
done
# After some errors Bash leaves a loop and goes on with the script, so a stage without a result has failed.
(($# > 0)) || exit 1
for stage in "${chosen[@]}"; do [[ $(result "$stage") =~ passed|skipped ]] || exit 1; done
