#!/usr/bin/env bash
# Makes the container image holdfast:VERSION with buildah. Each DIRECTORY has a binary `holdfast` in it.
#
#   etc/packages/container/build.sh DIRECTORY                  writes DIRECTORY/holdfast.tar, for `podman load`,
#                                                              `docker load` and `ctr -n k8s.io images import`
#   etc/packages/container/build.sh --oci FILE DIRECTORY...    writes an OCI archive with an image for each architecture
#
# Needs Debian's packages buildah and ca-certificates. The first form takes this machine's C library and certificate
# authorities. A release takes both from the package sources, because its users must not trust a private authority.
set -euo pipefail
archive=''
if [ "${1:-}" = --oci ]; then archive=$(realpath -m "$2") && shift 2; fi
: "${1:?usage: etc/packages/container/build.sh [--oci FILE] DIRECTORY...}"
mapfile -t directories < <(realpath "$@")
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
source etc/packages/common.sh

# The authorities that HTTPS connections to object stores are checked against.
AUTHORITIES=etc/ssl/certs/ca-certificates.crt

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# apt gets lists of its own, so that this machine's stay as they are.
download_system() { # architecture folder
  mkdir -p "$2/lists/partial" "$2/${AUTHORITIES%/*}"
  local apt=(apt-get -qq -o "Dir::State::Lists=$2/lists" -o "Dir::Cache=$2" -o Dir::State::Status=/dev/null
    -o "APT::Architecture=$1" -o "APT::Architectures=$1" -o "APT::Sandbox::User=$(id -un)")
  (cd "$2" && "${apt[@]}" update && "${apt[@]}" download libc6 ca-certificates)
  dpkg-deb -x "$2"/libc6_*.deb "$2"
  dpkg-deb -x "$2"/ca-certificates_*.deb "$2"
  awk 1 "$2"/usr/share/ca-certificates/mozilla/*.crt >"$2/$AUTHORITIES"
}

# The loader and the libraries, each under the path by which the loader finds it.
copy_libraries() { # binary architecture root system
  local system=$4 folder=lib/${machines[$2]}-linux-gnu loader name
  [ -d "$system/$folder" ] || system=$system/usr
  loader=$(LC_ALL=C readelf --program-headers "$1" | sed -n 's/.*interpreter: \(.*\)\]/\1/p')
  install -D -m 755 "$system/$folder/${loader##*/}" "$3$loader"
  for name in $(readelf --dynamic "$1" | sed -n 's/.*(NEEDED).*\[\(lib.*\)\]/\1/p'); do
    install -D -m 755 "$system/$folder/$name" "$3/$folder/$name"
  done
}

copy_licences() { # root system
  local package
  for package in libc6 ca-certificates; do
    install -D -m 644 {"$2","$1"}"/usr/share/doc/$package/copyright"
  done
  install -D -m 644 -t "$1/usr/share/doc/holdfast" LICENSE
  etc/packages/licences.py | gzip -9n >"$1/usr/share/doc/holdfast/third-party-licences.txt.gz"
}

build_image() { # binary flags...
  local architecture context root system=/
  architecture=$(architecture_of "$1")
  context=$work/$architecture root=$work/$architecture/root
  install -D -m 755 "$1" "$root/usr/bin/holdfast"
  install -d "$root/usr/lib/holdfast/bin" "$root/etc" "$root/var/lib" "$context"/volumes/{data,vault}
  install -d -m 1777 "$root/tmp"
  for name in etcd etcdctl etcdutl; do ln -s ../../../bin/holdfast "$root/usr/lib/holdfast/bin/$name"; done
  if [ -n "$archive" ] || [ "${machines[$architecture]}" != "$(uname -m)" ]; then
    system=$work/system-$architecture
    download_system "$architecture" "$system"
    copy_licences "$root" "$system"
  fi
  copy_libraries "$1" "$architecture" "$root" "$system"
  install -D -m 644 "$system/$AUTHORITIES" "$root/$AUTHORITIES"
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
