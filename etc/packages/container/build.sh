#!/usr/bin/env bash
# Makes the container image holdfast:VERSION with buildah, as an archive for `podman load`, `docker load` and
# `ctr -n k8s.io images import`.
#
#   etc/packages/container/build.sh DIRECTORY    with the binary `holdfast` in it; writes DIRECTORY/holdfast.tar
#
# Needs Debian's packages buildah and ca-certificates.
set -euo pipefail
out=$(realpath "${1:?usage: etc/packages/container/build.sh DIRECTORY}")
cd "$(dirname "${BASH_SOURCE[0]}")"

version=$("$out/holdfast" --version | cut -d' ' -f2)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root

install -D -m 755 "$out/holdfast" "$root/usr/bin/holdfast"
install -d "$root/usr/lib/holdfast/bin" "$root/etc" "$root/var/lib"
install -d "$work"/volumes/{data,vault}
install -d -m 1777 "$root/tmp"
for name in etcd etcdctl etcdutl; do ln -s ../../../bin/holdfast "$root/usr/lib/holdfast/bin/$name"; done
# The loader and the libraries, each under the path by which the loader finds it.
ldd "$out/holdfast" | grep -o '/[^ ]*' | while read -r library; do
  install -D -m 755 "$(realpath "$library")" "$root$library"
done
# The authorities that HTTPS connections to object stores are checked against.
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"
# Names in /etc/hosts come before DNS.
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"

buildah build --isolation chroot --tag "holdfast:$version" --file Containerfile "$work"
rm -f "$out/holdfast.tar"
buildah push "holdfast:$version" "docker-archive:$out/holdfast.tar:holdfast:$version"
