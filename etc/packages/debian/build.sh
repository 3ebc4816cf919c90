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
source etc/packages/common.sh

architecture=$(architecture_of "$out/holdfast")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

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
etc/packages/files.sh "$out/holdfast" "$root"
install -d "$root/DEBIAN"
install -m 755 etc/packages/debian/{postinst,prerm,postrm} "$root/DEBIAN"
package holdfast "$SUMMARY
 ${DESCRIPTION//$'\n'/$'\n' }" "libc6 (>= $(glibc_of "$out/holdfast"))" "$compression" ca-certificates

# gdb finds the file through the link that is named after the build id.
install -D -m 644 "$out/holdfast.debug" "$work/holdfast-dbgsym/usr/lib/debug/usr/bin/holdfast.debug"
id=$(LC_ALL=C readelf --notes "$out/holdfast" | sed -n 's/.*Build ID: //p')
by_id=$work/holdfast-dbgsym/usr/lib/debug/.build-id/${id:0:2}
install -d "$by_id"
ln -s ../../usr/bin/holdfast.debug "$by_id/${id:2}.debug"
package holdfast-dbgsym "debug symbols of holdfast" "holdfast (= $version)" none # its sections are compressed already
