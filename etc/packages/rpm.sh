#!/usr/bin/env bash
# Makes the RPM, with the files and the scripts of the Debian package.
#
#   etc/packages/rpm.sh DIRECTORY    with the binary `holdfast` in it
#
# Needs rpmbuild.
set -euo pipefail
out=$(realpath "${1:?usage: etc/packages/rpm.sh DIRECTORY}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source etc/packages/common.sh

machine=${machines[$(architecture_of "$out/holdfast")]}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
etc/packages/files.sh "$out/holdfast" "$work/files"

script() { sed 's/%/%%/g' "etc/packages/debian/$1"; }

# RPM tells a script how many versions will be installed afterwards, and dpkg what it is doing.
cat >"$work/holdfast.spec" <<END
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.xzdio
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global build_mtime_policy clamp_to_source_date_epoch
%global source_date_epoch_from_changelog 0

Name: holdfast
Version: $version
Release: 1
Summary: ${SUMMARY^}
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= $(glibc_of "$out/holdfast")
Requires(post,preun): coreutils, grep, sed
Recommends: ca-certificates

%description
$DESCRIPTION

%install
mkdir -p '%{buildroot}'
cp -a '$work/files/usr' '%{buildroot}'

%post
if [ "\$1" -gt 1 ]; then set -- configure upgrade; else set -- configure; fi
$(script postinst)

%preun
if [ "\$1" = 0 ]; then set -- remove; else set -- upgrade; fi
$(script prerm)

%postun
$(script postrm)

%files
%defattr(-,root,root,-)
$(cd "$work/files" && find usr -type d -name holdfast -prune -printf '/%p\n' -o ! -type d -printf '/%p\n' | LC_ALL=C sort)
END
rpmbuild --quiet -bb --target "$machine-linux" --define "_topdir $work" --define "_tmppath $work" \
  --define "_dbpath $work/db" "$work/holdfast.spec"
mv "$work/RPMS/$machine/holdfast-$version-1.$machine.rpm" "$out"
echo "$out/holdfast-$version-1.$machine.rpm"
