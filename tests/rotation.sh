#!/usr/bin/env bash
# What `make check` runs of the long suites: all of upstream's `common`, two of the faults, and a part of `e2e`. The commit
# decides which. `e2e` gets up to five minutes, and less if `make` has run for so long that it would pass 40.
#
#   tests/rotation.sh DIRECTORY BEGAN    the directory has holdfast and faults; BEGAN is when make began, in Unix time
set -euo pipefail
programs=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")"

seed=${SEED:-$((16#$(git rev-parse --short=7 HEAD 2>/dev/null || echo 1)))}
echo "rotation: SEED=$seed"
suite=(conformance/run.py --ours "$programs/holdfast" --ours-only --seed "$seed" --suites)
"${suite[@]}" common

faults=(kill,clock-jump partition,kill pause,packet-loss power-loss,delay)
"$programs/faults" --holdfast "$programs/holdfast" --only "${faults[seed % 4]}" --members 3 --calls 10000 --rounds 2 --seed "$seed"

# Tests that have begun, and the checks after this script, need about five minutes more.
left=$((35 * 60 - $(date +%s) + $2))
# These assert times that a build without optimisation misses; `make conformance` runs them.
timed='WatchDelay|TinySnapshotCatchup|ConcurrentOperation|AuthFromKeyPerm'
"${suite[@]}" e2e --skip "$timed" --seconds $((left > 300 ? 300 : left < 30 ? 30 : left))
