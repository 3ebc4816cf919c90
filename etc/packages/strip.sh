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
"${OBJCOPY:-objcopy}" --strip-all "$binary" holdfast

# A debugger finds the symbols by the build id, which is a digest of the stripped binary. A debug link or the linker's id
# would depend on the symbols, in which zig's startup code names the folder of the build.
id=$(sha256sum holdfast | cut -c1-40 | sed 's/../\\x&/g')
# An ELF note: the lengths of its name and its content, and the type NT_GNU_BUILD_ID.
printf '\x04\0\0\0\x14\0\0\0\x03\0\0\0GNU\0%b' "$id" >build-id
if [[ $(LC_ALL=C readelf --notes holdfast) != *'Build ID'* ]]; then
  for file in holdfast holdfast.debug; do "${OBJCOPY:-objcopy}" --add-section .note.gnu.build-id=build-id "$file"; done
fi
rm build-id
chmod 755 holdfast
chmod 644 holdfast.debug
