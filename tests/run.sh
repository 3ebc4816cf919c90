#!/usr/bin/env bash
# Runs the Rust tests with Cargo, and counts them.
#
#   tests/run.sh bundled [WORD...]   make test: the tests that need nothing but our own binary; with words, those that
#                                    have one of them in their name
#   tests/run.sh upstream            the rest of that run: the tests that it skipped, and those in which our binary stood
#                                    in for upstream's programs. Exits with 77 if this machine cannot run them all.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

records=$(realpath -m "${CARGO_TARGET_DIR:-target}/test-run")
# Most tests wait for servers most of the time.
threads=$((3 * $(nproc)))
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((threads > 16 ? 16 : threads))}
export CARGO_TERM_QUIET=false
unset HOLDFAST_UPSTREAM HOLDFAST_UPSTREAM_LIST
targets=()

fail() { echo "tests: $*" >&2; exit 1; }
cargo_test() { "${CARGO:-cargo}" test --workspace --locked --no-fail-fast "$@"; }
list() { cargo_test --tests -- --list "$@" 2>/dev/null | sed -n 's/: test$//p' | sort -u; }

# Adds up one figure in Cargo's summaries.
total() { # word log
  sed -n "s/^test result: .* \([0-9][0-9]*\) $1;.*/\1/p" "$2" | awk '{ sum += $1 } END { print sum + 0 }'
}

# Prints whole lines, so that two runs can share the terminal.
show() { tee "$1" | sed -u ''; }

# All test programs but `system`. Cargo cannot leave one out, so a runner does.
others() { # arguments_of_the_tests...
  local host runner
  host=$("${CARGO:-cargo}" -vV | sed -n 's/^host: //p')
  runner="['sh', '-c', 'case \$0 in */deps/system-*) ;; *) exec \"\$0\" \"\$@\" ;; esac']"
  # Rustdoc warns about the runner. A separate run with --doc would avoid that, but compiles most of our crates again.
  cargo_test --config "target.$host.runner = $runner" "${targets[@]}" -- "$@"
}

# Runs tests and prints the totals. A test without a result has failed: its program ended early, perhaps with 0.
run() { # log already_skipped arguments_of_the_tests...
  local log=$1 status=0 listed passed ignored
  listed=$(cargo_test "${targets[@]}" -- "${@:3}" --list 2>/dev/null |
    awk '/: test$/ { count++ } END { print count + 0 }')
  # `system` mostly waits for servers and the others mostly compute, so they run side by side. A pipeline does that; in a
  # background job the tests would ignore Ctrl-C.
  {
    cargo_test --test system -- "${@:3}" 3>&- | show "$log.system" >&3 | others "${@:3}" 3>&- | show "$log"
  } 3>&1 || status=$?
  cat "$log.system" >>"$log"
  rm "$log.system"
  passed=$(total passed "$log") ignored=$(total ignored "$log")
  grep -a -A 6 "^thread '.* panicked at " "$log" | cut -c 1-300 | tail -n 21 || true
  grep -a ' \.\.\. FAILED$' "$log" | sort -u || true
  echo "$passed passed, $((listed - passed - ignored)) failed, $(($2 + ignored)) skipped"
  ((status == 0 && passed + ignored == listed)) || fail "failed; the output is in $log"
}

bundled() {
  rm -rf "$records"
  mkdir -p "$records"
  cargo_test --no-run
  [[ -z ${HOLDFAST_BIN:-} || $HOLDFAST_BIN -ef $records/../debug/holdfast ]] ||
    echo "tests: HOLDFAST_BIN is set, so they run $HOLDFAST_BIN" >&2
  [ -n "$(list "$@")" ] || fail "no test has this in its name: $*"
  list --ignored "$@" >"$records/skipped"
  : >"$records/again"
  # Upstream's programs are hidden even if they are built, so that the result is the same on every machine.
  HOLDFAST_PEERS=$records/no-peers HOLDFAST_UPSTREAM_LIST=$records/again run "$records/bundled.log" 0 "$@"
  [ "$(total passed "$records/bundled.log")" != 0 ] ||
    echo "tests: all were skipped; \`make test-upstream\` runs them, or \`make check-kube\`" >&2
}

# Whether this machine has what an `ignore` attribute names. A missing program is left to fail its test.
has() {
  case $1 in
    root) [ "$(id -u)" = 0 ] ;;
    "user namespaces") unshare --user --map-root-user --mount true 2>/dev/null ;;
  esac
}

upstream() {
  [ -s "$records/bundled.log" ] || fail "run \`make test\` first"
  local names ignored name need unknown skipped=0 status=0
  mapfile -t names < <(sort -u "$records/again")
  mapfile -t ignored <"$records/skipped"
  # Only a run prints the reasons. The empty name keeps an empty list from selecting everything.
  cargo_test --tests -- --exact '' "${ignored[@]}" >"$records/reasons" 2>&1
  for name in "${ignored[@]}"; do
    need=$(sed -n "s/^test $name \.\.\. ignored, needs //p" "$records/reasons" | sort -u)
    if [[ $need = kube-apiserver && $name =~ ^(kube|objects):: ]]; then
      echo "skipped $name: \`make check-kube\` runs it"
    elif has "$need"; then
      names+=("$name")
      continue
    else
      echo "SKIPPED $name: it needs $need"
      status=77
    fi
    skipped=$((skipped + 1))
  done
  unknown=$(comm -23 <(sort -u "$records/again") <(list))
  [ -z "$unknown" ] || fail "a test chose its etcd on another thread than its own: $unknown"
  # Doc tests need no other etcd.
  targets=(--tests)
  HOLDFAST_UPSTREAM=1 run "$records/upstream.log" "$skipped" --include-ignored --exact '' "${names[@]}"
  exit "$status"
}

case ${1:-} in
  bundled | upstream) "$@" ;;
  *) fail "usage: tests/run.sh bundled [WORD...] | upstream" ;;
esac
