#!/usr/bin/env bash
# Makes the container image holdfast:VERSION with buildah. Each DIRECTORY has a binary `holdfast` in it.
#
#   etc/packages/container/build.sh DIRECTORY                  writes DIRECTORY/holdfast.tar, for `podman load`,
#                                                              `docker load` and `ctr -n k8s.io images import`
#   etc/packages/container/build.sh --oci FILE DIRECTORY...    writes an OCI archive with an image for each architecture
#
# Needs Debian's packages buildah and ca-certificates. The C library is this machine's; that of another architecture
# comes from the same package sources.
set -euo pipefail
archive=''
if [ "${1:-}" = --oci ]; then archive=$(realpath -m "$2") && shift 2; fi
: "${1:?usage: etc/packages/container/build.sh [--oci FILE] DIRECTORY...}"
mapfile -t directories < <(realpath "$@")
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
source etc/packages/common.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# apt gets lists of its own, so that this machine's stay as they are.
download_libc() { # architecture folder
  mkdir -p "$2/lists/partial"
  local apt=(apt-get -qq -o "Dir::State::Lists=$2/lists" -o "Dir::Cache=$2" -o Dir::State::Status=/dev/null
    -o "APT::Architecture=$1" -o "APT::Architectures=$1" -o "APT::Sandbox::User=$(id -un)")
  (cd "$2" && "${apt[@]}" update && "${apt[@]}" download libc6 && dpkg-deb -x libc6_*.deb .)
}

# The loader and the libraries, each under the path by which the loader finds it.
copy_libraries() { # binary architecture root
  local system=/ folder=lib/${machines[$2]}-linux-gnu loader name
  if [ "${machines[$2]}" != "$(uname -m)" ]; then
    system=$work/libc-$2
    download_libc "$2" "$system"
  fi
  [ -d "$system/$folder" ] || system=$system/usr
  loader=$(LC_ALL=C readelf --program-headers "$1" | sed -n 's/.*interpreter: \(.*\)\]/\1/p')
  install -D -m 755 "$system/$folder/${loader##*/}" "$3$loader"
  for name in $(readelf --dynamic "$1" | sed -n 's/.*(NEEDED).*\[\(lib.*\)\]/\1/p'); do
    install -D -m 755 "$system/$folder/$name" "$3/$folder/$name"
  done
}

build_image() { # binary flags...
  local architecture context root
  architecture=$(architecture_of "$1")
  context=$work/$architecture root=$work/$architecture/root
  install -D -m 755 "$1" "$root/usr/bin/holdfast"
  install -d "$root/usr/lib/holdfast/bin" "$root/etc" "$root/var/lib" "$context"/volumes/{data,vault}
  install -d -m 1777 "$root/tmp"
  for name in etcd etcdctl etcdutl; do ln -s ../../../bin/holdfast "$root/usr/lib/holdfast/bin/$name"; done
  copy_libraries "$1" "$architecture" "$root"
  # The authorities that HTTPS connections to object stores are checked against.
  install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"
  # Names in /etc/hosts come before DNS.
  echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
  buildah build --isolation chroot --platform "linux/$architecture" --file etc/packages/container/Containerfile \
    "${@:2}" "$context"
}

if [ -z "$archive" ]; then
  build_image "${directories[0]}/holdfast" --tag "holdfast:$version"
  rm -f "${directories[0]}/holdfast.tar"
  buildah push "holdfast:$version" "docker-archive:${directories[0]}/holdfast.tar:holdfast:$version"
  exit
fi
# In the machine's own store, the list would keep the images of earlier runs.
export CONTAINERS_STORAGE_CONF=$work/storage.conf
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/images"\nrunroot = "%s/run"\n' "$work" "$work" >"$work/storage.conf"
for directory in "${directories[@]}"; do build_image "$directory/holdfast" --manifest holdfast; done
rm -f "$archive"
buildah manifest push --all holdfast "oci-archive:$archive:docker.io/library/holdfast:$version"
