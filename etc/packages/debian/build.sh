#!/usr/bin/env bash
# Makes the Debian packages `holdfast` and `holdfast-dbgsym`.
#
#   etc/packages/debian/build.sh DIRECTORY [COMPRESSION]    with the holdfast and holdfast.debug of ../strip.sh in it
#
# COMPRESSION is one of dpkg-deb's; default xz. `none` saves a test half a minute of processor time.
#
# The package depends on the C library that the binary asks for. It enables no unit and puts nothing into /etc.
set -euo pipefail
out=$(realpath "${1:?usage: etc/packages/debian/build.sh DIRECTORY [COMPRESSION]}")
compression=${2:-xz}
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(dpkg --print-architecture)
glibc=$(objdump -T "$out/holdfast" | grep -o 'GLIBC_2\.[0-9]*' | sort -uV | tail -1)
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

package() { # name, description, depends, compression, recommends; its files lie in $work/name
  local root=$work/$1
  mkdir -p "$root/DEBIAN"
  cat >"$root/DEBIAN/control" <<END
Package: $1
Version: $version
Architecture: $architecture
Section: admin
Priority: optional
Maintainer: The Holdfast developers
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: $3
${5:+Recommends: $5
}Description: $2
END
  dpkg-deb --root-owner-group -Z"$4" --build "$root" "$out/$1_${version}_$architecture.deb" >/dev/null
  echo "$out/$1_${version}_$architecture.deb"
}

root=$work/holdfast
doc=$root/usr/share/doc/holdfast
install -D -m 755 "$out/holdfast" "$root/usr/bin/holdfast"
install -d "$root/usr/lib/holdfast/bin"
for name in etcd etcdctl etcdutl; do ln -s ../../../bin/holdfast "$root/usr/lib/holdfast/bin/$name"; done

install -d "$root/usr/lib/systemd/system"
for unit in systemd/*.{service,timer}; do
  sed 's|/usr/local/bin/holdfast|/usr/bin/holdfast|g' "$unit" >"$root/usr/lib/systemd/system/${unit##*/}"
done
install -D -m 644 -t "$root/usr/share/holdfast" systemd/drill-api-server.conf

install -d "$root/usr/share/bash-completion/completions" "$root/usr/share/fish/vendor_completions.d" \
  "$root/usr/share/zsh/vendor-completions"
"$out/holdfast" generate --man "$root/usr/share/man/man1" \
  --bash-completion "$root/usr/share/bash-completion/completions/holdfast" \
  --fish-completion "$root/usr/share/fish/vendor_completions.d/holdfast.fish" \
  --zsh-completion "$root/usr/share/zsh/vendor-completions/_holdfast"
gzip -9n "$root"/usr/share/man/man1/*

install -d "$doc/examples"
cp -RL etc/{agent.yaml,encryption.yaml,prometheus,grafana,kubernetes,helm} "$doc/examples"
install -D -m 644 -t "$doc/examples/compose" etc/compose/{compose,agent}.yaml
# The manual links to these files by their places in the repository.
cp -R --parents README.md SECURITY.md CHANGELOG.md CONTRIBUTING.md docs systemd vault/proto/vault.proto "$doc"
ln -s examples "$doc/etc"
cp etc/packages/debian/copyright "$doc/copyright"
etc/packages/licences.py | gzip -9n >"$doc/third-party-licences.txt.gz"

install -d "$root/DEBIAN"
install -m 755 etc/packages/debian/{postinst,prerm,postrm} "$root/DEBIAN"
package holdfast "backup, restore and disaster recovery for etcd
 Takes encrypted snapshots of etcd and the Kubernetes control planes in it,
 keeps them in a directory or an S3 bucket, proves on a schedule that they
 restore, and rebuilds a cluster from them. Contains an etcd server and the
 commands of etcdctl and etcdutl, in /usr/lib/holdfast/bin." "libc6 (>= ${glibc#GLIBC_})" "$compression" ca-certificates

# gdb looks for it under the binary's own path.
install -D -m 644 "$out/holdfast.debug" "$work/holdfast-dbgsym/usr/lib/debug/usr/bin/holdfast.debug"
package holdfast-dbgsym "debug symbols of holdfast" "holdfast (= $version)" none # its sections are compressed already
