#!/usr/bin/env bash
# Builds the binary that packages ship: for glibc 2.28 and later (Debian 10, RHEL 8, Ubuntu 20.04), stripped, with its
# debug symbols beside it.
#
#   etc/packages/release.sh DIRECTORY [amd64|arm64]    writes DIRECTORY/holdfast and DIRECTORY/holdfast.debug
#
# Needs python3 with venv; cargo-zigbuild and the linker come from PyPI, in a directory of their own under the cache.
# Another architecture than this machine's needs Rust's standard library for it, and OBJCOPY=llvm-objcopy.
set -euo pipefail
out=$(realpath -m "${1:?usage: etc/packages/release.sh DIRECTORY [amd64|arm64]}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source etc/packages/common.sh

GLIBC=2.28
ZIG=0.17.1
ZIGBUILD=0.24.1

zig=$tools/zig-$ZIG-$ZIGBUILD
install_zig() {
  python3 -m venv "$zig"
  "$zig/bin/pip" install --quiet "ziglang==$ZIG" "cargo-zigbuild==$ZIGBUILD"
}
install_once "$zig" install_zig

if [ $# -gt 1 ]; then machine=${machines[$2]:?is neither amd64 nor arm64}; else machine=$(uname -m); fi
target=$machine-unknown-linux-gnu
built=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# The binary must not depend on where it is built. Of two prefixes that match, the later one counts.
rust_flags=() c_flags=()
for prefix in "${CARGO_HOME:-$HOME/.cargo}=/cargo" "$tools=/tools" "$(pwd -P)=/holdfast" "$built=/target"; do
  rust_flags+=("--remap-path-prefix=$prefix")
  c_flags+=("'-ffile-prefix-map=$prefix'")
done
# mimalloc contains the date of its build. With the commit's date, each commit would compile the C libraries again.
export SOURCE_DATE_EPOCH=0
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${rust_flags[*]}") CFLAGS="${c_flags[*]}" CC_SHELL_ESCAPED_FLAGS=1 \
  PATH="$zig/bin:$PATH" cargo zigbuild --profile dist --locked -p holdfast --bin holdfast --target "$target.$GLIBC"
etc/packages/strip.sh "$built/$target/dist/holdfast" "$out"
