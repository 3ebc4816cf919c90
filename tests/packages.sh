#!/usr/bin/env bash
# Installs what the tests need beside Rust, Go, Python and a C compiler, through the machine's package manager, if it is
# missing. No service is started or enabled.
#
#   tests/packages.sh              all that the tests need (make packages)
#   tests/packages.sh restic       only the named programs
#
#   restic            compared with in `make bench`
#   systemd-analyze   verifies the units under systemd/
#   ip                joins the machines of tests/system/operator.rs and tests/runbooks.py
#   openssl, pkill, curl   used on the machines of tests/runbooks.py
#   npm               fetches Azurite, the emulator of Azure's storage
#   chromedriver      drives Chromium through the console's pages
#   nginx             stands before the console as its reverse proxy
#   strace            slows a member's disk in tests/system/daemon/care.rs
#   debootstrap       makes the clean Debian of tests/installing.sh
#   buildah           makes the container image
#   prometheus        runs the rules and the queries of tests/monitoring.sh
#   prometheus-alertmanager   gets the alerts of tests/system/daemon/alerts.rs
#   nft, dnsmasq, faketime, xfs_io, mkfs.ext4   partitions, SRV records, clock jumps and power loss in `make faults`
set -euo pipefail
# Debian leaves these out for other users than root.
PATH=$PATH:/usr/sbin:/sbin

[ $# -gt 0 ] || set -- restic systemd-analyze ip openssl pkill curl debootstrap buildah prometheus prometheus-alertmanager \
  nft dnsmasq faketime xfs_io mkfs.ext4 npm chromedriver nginx strace
missing=()
for program in "$@"; do
  command -v "$program" >/dev/null && continue
  case $program in
    ip) missing+=(iproute2) ;;
    chromedriver) missing+=(chromium-driver) ;;
    nft) missing+=(nftables) ;;
    dnsmasq) missing+=(dnsmasq-base) ;;
    xfs_io) missing+=(xfsprogs) ;;
    mkfs.ext4) missing+=(e2fsprogs) ;;
    qemu-aarch64-static) missing+=(qemu-user-static) ;;
    pkill) missing+=(procps) ;;
    systemd-analyze) missing+=(systemd) ;;
    *) missing+=("$program") ;;
  esac
done
[ ${#missing[@]} -gt 0 ] || exit 0

if ! command -v apt-get >/dev/null; then
  echo "packages: please install: ${missing[*]} (only apt-get is known here)" >&2
  exit 1
fi
as_root=()
[ "$(id -u)" = 0 ] || as_root=(sudo)

# A package starts its service unless this file forbids it.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  trap '"${as_root[@]}" rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" install -m 755 /dev/stdin "$policy"
fi
"${as_root[@]}" apt-get update -q
DEBIAN_FRONTEND=noninteractive "${as_root[@]}" apt-get install -y -q --no-install-recommends "${missing[@]}"
# Nor shall it start with the machine, or run because a policy that was there allows it.
for service in prometheus prometheus-alertmanager nginx; do
  [[ " ${missing[*]} " = *" $service "* ]] || continue
  if command -v systemctl >/dev/null; then "${as_root[@]}" systemctl disable -q "$service"; fi
  if [ -d /run/systemd/system ]; then "${as_root[@]}" systemctl stop "$service"; fi
done
