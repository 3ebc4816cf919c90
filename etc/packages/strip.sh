#!/usr/bin/env bash
# Splits a binary into what is shipped and its debug symbols.
#
#   etc/packages/strip.sh BINARY DIRECTORY    writes DIRECTORY/holdfast and DIRECTORY/holdfast.debug
#
# OBJCOPY names another objcopy, for a binary of another architecture.
set -euo pipefail

binary=$(realpath "${1:?usage: etc/packages/strip.sh BINARY DIRECTORY}")
out=${2:?usage: etc/packages/strip.sh BINARY DIRECTORY}
mkdir -p "$out"
cd "$out"
"${OBJCOPY:-objcopy}" --only-keep-debug --compress-debug-sections=zlib "$binary" holdfast.debug
"${OBJCOPY:-objcopy}" --strip-all --add-gnu-debuglink=holdfast.debug "$binary" holdfast
chmod 755 holdfast
chmod 644 holdfast.debug
