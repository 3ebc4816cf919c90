#!/usr/bin/env bash
# Runs the Rust tests with Cargo, and counts them.
#
#   tests/run.sh bundled [WORD...]   make test: the tests that need nothing but our own binary; with words, those that
#                                    have one of them in their name
#   tests/run.sh upstream            the rest of that run: the tests that it skipped, and those in which our binary stood
#                                    in for upstream's programs. Exits with 77 if this machine cannot run them all.
#   tests/run.sh kube                make check-kube: the tests that need kube-apiserver, which `upstream` leaves out
#
# With HOLDFAST_ONE_SERVER=bundled or =upstream, the first run uses that server, and the second repeats with the other
# server only the tests that depend on it (tests/peers/src/upstream.rs).
# With HOLDFAST_TURN=NUMBER, both run only every fourth of the tests that tests/long.txt names. The number says which.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

records=$(realpath -m "${CARGO_TARGET_DIR:-target}/test-run")
# Most tests wait for servers most of the time.
threads=$((3 * $(nproc)))
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((threads > 16 ? 16 : threads))}
export CARGO_TERM_QUIET=false
unset HOLDFAST_UPSTREAM HOLDFAST_UPSTREAM_LIST
targets=()
first_server=${HOLDFAST_ONE_SERVER:-bundled}

fail() { echo "tests: $*" >&2; exit 1; }
cargo_test() { "${CARGO:-cargo}" test --workspace --locked --no-fail-fast "$@"; }
list() { cargo_test --tests -- --list "$@" 2>/dev/null | sed -n 's/: test$//p' | sort -u; }

# Adds up one figure in Cargo's summaries.
total() { # word log
  sed -n "s/^test result: .* \([0-9][0-9]*\) $1;.*/\1/p" "$2" | awk '{ sum += $1 } END { print sum + 0 }'
}

# Prints whole lines, so that two runs can share the terminal.
show() { tee "$1" | sed -u ''; }

# Runs the test programs but one, and has them print each test's time. Cargo can do neither, so a runner does. Only a
# program that sees RUSTC_BOOTSTRAP takes --report-time; if Cargo saw that variable, it would compile again.
all_but() { # program arguments_of_cargo...
  local host script
  host=$("${CARGO:-cargo}" -vV | sed -n 's/^host: //p')
  # shellcheck disable=SC2016  # the runner's shell expands them
  printf -v script '%s ;; ' "*/out/$1-*)" \
    '*/out/*) export RUSTC_BOOTSTRAP=1; exec "$0" -Zunstable-options --report-time "$@"' '*) exec "$0" "$@"'
  # Rustdoc warns about the runner. A separate run with --doc would avoid that, but compiles most of our crates again.
  cargo_test --config "target.$host.runner = ['sh', '-c', 'case \$0 in $script esac']" "${@:2}"
}

# Runs tests and prints the totals. A test without a result has failed: its program ended early, perhaps with 0.
run() { # log already_skipped arguments_of_the_tests...
  local log=$1 status=0 listed passed ignored
  listed=$(cargo_test "${targets[@]}" -- "${@:3}" --list 2>/dev/null |
    awk '/: test$/ { count++ } END { print count + 0 }')
  # `system` mostly waits for servers and the others mostly compute, so they run side by side. A pipeline does that; in a
  # background job the tests would ignore Ctrl-C.
  {
    all_but none --test system -- "${@:3}" 3>&- | show "$log.system" >&3 |
      all_but system "${targets[@]}" -- "${@:3}" 3>&- | show "$log"
  } 3>&1 || status=$?
  cat "$log.system" >>"$log"
  rm "$log.system"
  passed=$(total passed "$log") ignored=$(total ignored "$log")
  grep -a -A 6 "^thread '.* panicked at " "$log" | cut -c 1-300 | tail -n 21 || true
  grep -a ' \.\.\. FAILED' "$log" | sort -u || true
  echo "$passed passed, $((listed - passed - ignored)) failed, $(($2 + ignored)) skipped"
  ((status == 0 && passed + ignored == listed)) || fail "failed; the output is in $log"
}

# The long tests whose turn it is not.
waiting() {
  [ -n "${HOLDFAST_TURN:-}" ] || return 0
  local all words
  all=$(list)
  while read -r words; do
    grep -qF "$words" <<<"$all" || fail "tests/long.txt: no test has this in its name: $words"
  done <tests/long.txt
  grep -Ff tests/long.txt <<<"$all" | LC_ALL=C sort | awk -v turn=$((HOLDFAST_TURN % 4)) 'NR % 4 != turn'
}

bundled() {
  local skips
  rm -rf "$records"
  mkdir -p "$records"
  cargo_test --no-run
  [[ -z ${HOLDFAST_BIN:-} || $HOLDFAST_BIN -ef $records/../debug/holdfast ]] ||
    echo "tests: HOLDFAST_BIN is set, so they run $HOLDFAST_BIN" >&2
  [ -n "$(list "$@")" ] || fail "no test has this in its name: $*"
  list --ignored "$@" >"$records/skipped"
  waiting >"$records/waiting"
  mapfile -t skips < <(sed 's/^/--skip=/' "$records/waiting")
  sed 's/.*/skipped &: it has its turn in another run/' "$records/waiting"
  : >"$records/again"
  case $first_server in
    # Upstream's programs are hidden even if they are built, so that the result is the same on every machine.
    bundled) export HOLDFAST_PEERS=$records/no-peers ;;
    upstream) export HOLDFAST_UPSTREAM=1 ;;
    *) fail "HOLDFAST_ONE_SERVER is $first_server; it must be bundled or upstream" ;;
  esac
  HOLDFAST_UPSTREAM_LIST=$records/again run "$records/bundled.log" "${#skips[@]}" "$@" "${skips[@]}"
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
  local names=() again ignored name need unknown skipped=0 status=0
  mapfile -t again < <(sort -u "$records/again")
  mapfile -t ignored <"$records/skipped"
  # Only a run prints the reasons. The empty name keeps an empty list from selecting everything.
  cargo_test --tests -- --exact '' "${ignored[@]}" >"$records/reasons" 2>&1
  for name in "${ignored[@]}"; do
    need=$(sed -n "s/^test $name \.\.\. ignored, needs //p" "$records/reasons" | sort -u)
    if [[ $need = kube-apiserver && $name =~ ^(kube|objects):: ]]; then
      echo "skipped $name: \`make check-kube\` runs it"
    elif grep -qxF "$name" "$records/waiting"; then
      echo "skipped $name: it has its turn in another run"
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
  [ "$first_server" = upstream ] || names+=("${again[@]}")
  HOLDFAST_UPSTREAM=1 run "$records/upstream.log" "$skipped" --include-ignored --exact '' "${names[@]}"
  [ "$first_server" = bundled ] || HOLDFAST_PEERS=$records/no-peers run "$records/again.log" 0 --exact '' "${again[@]}"
  exit "$status"
}

kube() {
  mkdir -p "$records"
  cargo_test --no-run
  targets=(--tests)
  # Each test keeps a processor busy with its API server and controllers.
  RUST_TEST_THREADS=$(nproc) HOLDFAST_UPSTREAM=1 run "$records/kube.log" 0 --ignored kube:: objects::
}

case ${1:-} in
  bundled | upstream | kube) "$@" ;;
  *) fail "usage: tests/run.sh bundled [WORD...] | upstream | kube" ;;
esac
