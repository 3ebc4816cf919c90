#!/usr/bin/env bash
# Installs Holdfast in each way that the README names, and uses it there: the Debian package in a clean root, the
# container image, the Helm charts, both forms of `cargo install`.
# A part that this machine cannot run is skipped, with the reason; then the exit code is 77.
#
#   HOLDFAST_BIN     the binary that is packaged; default target/debug/holdfast
#   HOLDFAST_PEERS   where helm is; default ${XDG_CACHE_HOME:-~/.cache}/holdfast/peers
#
#   tests/installing.sh [package] [image] [chart] [cargo]    all of them without a name
#   tests/installing.sh upgrades                             the chart holdfast-etcd on a real API server
#
# The package and the image need root, namespaces, and debootstrap or buildah (`make packages` installs them). The clean
# Debian is made once and kept beside helm. The upgrades need root, namespaces, and the peers of `make check-kube`.
# shellcheck disable=SC2016  # $0 is that of the inner shells
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

binary=$(realpath "${HOLDFAST_BIN:-target/debug/holdfast}")
peers=${HOLDFAST_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/peers}
helm=$peers/helm
[ $# -gt 0 ] || set -- package image chart cargo

say() { printf 'installing: %s\n' "$*" >&2; }
[ -x "$binary" ] || { say "$binary is missing: run \`cargo build\`"; exit 1; }

work=$(mktemp -d)
root=$work/root
finish() {
  local status=$?
  trap - EXIT
  if [ "$status" != 0 ] && [ "$status" != 77 ]; then
    say "failed; the last lines of its logs:"
    tail -n 15 "$work"/*.log "$root"/tmp/*.log >&2 2>/dev/null || true
  fi
  rm -rf --one-file-system "$work"
  exit "$status"
}
trap finish EXIT

# Whether this machine can run a part that needs this program and namespaces; says why not.
can() { # part program
  local refused
  if ! command -v "$2" >/dev/null; then
    refused="$2 is missing: run \`make packages\`"
  elif [ "$(id -u)" != 0 ]; then
    refused="only root can make a root directory"
  elif refused=$(unshare --mount --net --pid --fork --mount-proc \
    sh -c 'ip link set lo up && mknod "$0" c 1 3' "$work/null" 2>&1); then
    rm "$work/null"
    return 0
  else
    refused="this machine refuses namespaces or devices: $refused"
  fi
  say "SKIPPED the $1: $refused"
  return 1
}

etc/packages/strip.sh "$binary" "$work/packages"

# Unpacks a clean Debian to $root; the first time, makes it.
clean_debian() {
  local kept=$peers/debian-bookworm.tar
  if [ ! -e "$kept" ]; then
    debootstrap --variant=minbase bookworm "$work/new" >"$work/debootstrap.log"
    mkdir -p "$peers"
    tar -C "$work/new" -cf "$kept.$$" .
    mv "$kept.$$" "$kept"
    rm -rf --one-file-system "$work/new"
  fi
  mkdir "$root"
  tar -C "$root" -xpf "$kept"
}

# Runs the script on standard input in the clean Debian.
in_root() {
  unshare --mount --net --pid --fork --mount-proc="$root/proc" \
    sh -c 'ip link set lo up && exec chroot "$0" /bin/bash -euo pipefail -s' "$root"
}

# The commands of the installed units, as systemd would run them, but one after the other.
package() {
  say "making the package and a clean Debian"
  etc/packages/debian/build.sh "$work/packages" none
  clean_debian
  cp "$work"/packages/*.deb tests/installing/released-agent.service "$root/tmp"
  echo '127.0.0.1 localhost' >"$root/etc/hosts" # debootstrap leaves this to an installer
  find "$root" -xdev | sort >"$work/before"
  say "installing the package, and running the commands of its units"
  in_root <tests/installing/package.sh
  say "installing the package after \`setup\` with the single binary"
  in_root <tests/installing/single-binary.sh
  find "$root" -xdev | sort >"$work/after"
  # dpkg's own records, and what the commands wrote, stay.
  comm -13 "$work/before" "$work/after" |
    grep -v "^$root/\(var/lib/dpkg\|var/log\|tmp\|proc\|var/cache\)" >"$work/left.log" || true
  if [ -s "$work/left.log" ]; then say "left behind by the removed package:"; exit 1; fi
}

image() {
  say "making the container image and starting it"
  # Nothing is left in the machine's own store of images.
  cat >"$work/storage.conf" <<END
[storage]
driver = "vfs"
graphroot = "$work/images"
runroot = "$work/run"
END
  export CONTAINERS_STORAGE_CONF=$work/storage.conf
  etc/packages/container/build.sh "$work/packages" >"$work/buildah.log" 2>&1
  local container
  container=$(buildah from --pull-never "holdfast:$("$binary" --version | cut -d' ' -f2)")
  buildah run --isolation chroot "$container" -- holdfast --version
  buildah run --isolation chroot "$container" -- etcdctl version
  buildah rm "$container" >/dev/null
  [ -s "$work/packages/holdfast.tar" ]
}

chart() {
  say "checking the charts"
  "$helm" lint --strict etc/helm/holdfast --set config.vault.url=s3://backups/prod,image.repository=holdfast
  HELM=$helm HOLDFAST_BIN=$binary python3 tests/installing/chart.py
  "$helm" lint --strict etc/helm/holdfast-etcd --set config.vault.url=s3://backups/shop,image.repository=holdfast \
    --set tls.secrets.server=s,tls.secrets.peer=p,tls.secrets.root=r
  HELM=$helm HOLDFAST_BIN=$binary python3 -B tests/installing/etcd_chart.py
}

upgrades() {
  say "upgrading the chart holdfast-etcd on a real API server"
  HOLDFAST_PEERS=$peers unshare --net --pid --fork --kill-child --mount-proc \
    sh -c 'ip link set lo up && exec python3 -B tests/installing/etcd_upgrades.py'
}

# With the profile of the tests, whose dependencies are built already. Cargo replaces target/debug/holdfast, so no other
# test may run meanwhile.
with_cargo() {
  say "installing with cargo, from this directory and from its last commit"
  local built=${CARGO_TARGET_DIR:-$PWD/target}
  # Our own crates are compiled again in any case.
  local crate install=(cargo install --quiet --locked --debug --target-dir "$built")
  for crate in bolt policies vault; do install+=(--config "profile.dev.package.holdfast-$crate.opt-level=0"); done
  "${install[@]}" --root "$work/path" --path .
  "$work/path/bin/holdfast" --version
  git rev-parse -q --verify HEAD >/dev/null || { say "SKIPPED --git: this is no repository"; skipped=yes; return; }
  # Cargo cannot fetch from a shallow clone, so the commit's files get a repository of their own.
  git init -q "$work/source"
  git archive HEAD | tar -C "$work/source" -x
  git -C "$work/source" add -A
  git -C "$work/source" -c user.name=test -c user.email=test@holdfast.invalid commit -qm source
  # With --git, Cargo would ignore our flags, and compile every dependency again.
  "${install[@]}" --config .cargo/config.toml --root "$work/git" --git "file://$work/source" holdfast
  "$work/git/bin/holdfast" --version
}

skipped=''
for part in "$@"; do
  case $part in
    package) if can package debootstrap; then package; else skipped=yes; fi ;;
    image) if can image buildah; then image; else skipped=yes; fi ;;
    chart) chart ;;
    upgrades) if can upgrades ip; then upgrades; else skipped=yes; fi ;;
    cargo) with_cargo ;;
    *) say "no such part: $part"; exit 2 ;;
  esac
done
[ -z "$skipped" ] || exit 77
say "all is well"
