#!/usr/bin/env bash
# Makes all files of a release from the last commit, for amd64 and arm64. Changes that are not committed are left out.
#
#   etc/packages/all.sh DIRECTORY    replaces DIRECTORY/VERSION, and builds in DIRECTORY/source
#
# Needs Debian with git, binutils, buildah, python3-venv and a C compiler, and micromamba. Rust and rpmbuild come from
# conda-forge, and cargo-cyclonedx from crates.io; all go into the cache. Only buildah may need root.
set -euo pipefail
folder=$(realpath -m "${1:?usage: etc/packages/all.sh DIRECTORY}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The same compiler gives the same binary.
RUST=1.94.0
RPM=4.20.1
CYCLONEDX=0.5.10

for program in git readelf dpkg-deb buildah python3 cc micromamba; do
  command -v "$program" >/dev/null || { echo "release: $program is missing; the head of $0 says what is needed" >&2; exit 1; }
done

commit=$(git rev-parse HEAD)
git init --quiet "$folder/source"
git -C "$folder/source" fetch --quiet --depth 1 "$PWD" HEAD
cd "$folder/source"
git checkout --quiet --force "$commit"
git clean --quiet -dfx --exclude /target
unset SOURCE_DATE_EPOCH CARGO_TARGET_DIR
source etc/packages/common.sh

from_conda() { # folder packages...
  install_once "$1" micromamba create --quiet --yes --root-prefix "$tools/mamba" --prefix "$1" \
    --override-channels --channel conda-forge "${@:2}"
}
rust=$tools/rust-$RUST rpm=$tools/rpm-$RPM cyclonedx=$tools/cyclonedx-$CYCLONEDX
from_conda "$rust" "rust=$RUST" "rust-std-"{x86_64,aarch64}"-unknown-linux-gnu=$RUST"
from_conda "$rpm" "rpm-tools=$RPM"
OBJCOPY=$rust/lib/rustlib/$(uname -m)-unknown-linux-gnu/bin/llvm-objcopy
export PATH=$rust/bin:$PATH OBJCOPY
install_once "$cyclonedx" cargo install --quiet --locked --debug --root "$cyclonedx" "cargo-cyclonedx@$CYCLONEDX"

built=$PWD/target/packages
rm -rf "$built" "${folder:?}/$version"
for architecture in amd64 arm64; do
  etc/packages/release.sh "$built/$architecture" "$architecture"
  [ "${machines[$architecture]}" != "$(uname -m)" ] || export HOLDFAST_NATIVE=$built/$architecture/holdfast
done
mkdir "$built/all"
for architecture in amd64 arm64; do
  etc/packages/tarball.sh "$built/$architecture"
  etc/packages/debian/build.sh "$built/$architecture"
  PATH=$rpm/bin:$PATH etc/packages/rpm.sh "$built/$architecture"
  mv "$built/$architecture"/*.{tar.gz,deb,rpm} "$built/all"
  "$cyclonedx/bin/cargo-cyclonedx" cyclonedx --format json --spec-version 1.5 --no-build-deps \
    --target "${machines[$architecture]}-unknown-linux-gnu"
  sed "s|$PWD|/holdfast|g" holdfast.cdx.json >"$built/all/holdfast-$version-linux-$architecture.cdx.json"
done >/dev/null
etc/packages/container/build.sh --oci "$built/all/holdfast-$version.oci.tar" "$built"/{amd64,arm64}

(cd "$built/all" && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)
mv "$built/all" "$folder/$version"
echo "Holdfast $version, commit $commit, is in $folder/$version"
