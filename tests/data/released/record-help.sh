#!/usr/bin/env bash
# Saves the help pages of a released binary, for tests/system/released.rs:
#
#   record-help.sh BINARY FILE.zst
#
# The pages of a new release replace those of the one before.
set -euo pipefail
H=$(readlink -f "$1")
unset "${!HOLDFAST@}" "${!ETCD@}" "${!AWS@}" COLUMNS

commands() {
  # The reference has a heading for each command.
  local folder; folder=$(mktemp -d)
  "$H" generate --reference "$folder" > /dev/null
  sed -n '/^## Commands/,$ s/^### //p' "$folder/commands.md" | grep -vx -e ctl -e utl
  rm -r "$folder"
  "$H" ctl --help | sed -n '/^COMMANDS:/,/^OPTIONS:/ s/^  \([a-z -]*\)\t.*/ctl \1/p'
  printf 'utl %s\n' defrag hashkv migrate "snapshot restore" "snapshot status" version
}

{ echo; commands; } | while read -ra words; do
  echo '$ holdfast' "${words[@]}" --help
  (exec -a holdfast "$H" "${words[@]}" --help 2>&1)
done | zstd -q -19 -f -o "$2"
