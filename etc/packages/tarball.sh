#!/usr/bin/env bash
# Makes the tarball. Its bytes depend only on the binary and the commit.
#
#   etc/packages/tarball.sh DIRECTORY    with the binary `holdfast` in it
set -euo pipefail
out=$(realpath "${1:?usage: etc/packages/tarball.sh DIRECTORY}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source etc/packages/common.sh

name=holdfast-$version-linux-$(architecture_of "$out/holdfast")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
etc/packages/files.sh "$out/holdfast" "$work"

# The units in the folder of the manual start /usr/local/bin/holdfast.
mv "$work/usr/share/doc/holdfast" "$work/$name"
cd "$work/$name"
rm copyright
mkdir completions
mv ../usr/bin/holdfast ../usr/share/man .
mv ../usr/share/bash-completion/completions/holdfast completions/holdfast.bash
mv ../usr/share/fish/vendor_completions.d/* ../usr/share/zsh/vendor-completions/* completions
tar -C "$work" --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -c "$name" |
  gzip -9n >"$out/$name.tar.gz"
echo "$out/$name.tar.gz"
