# shellcheck shell=bash disable=SC2034  # the scripts that source this file use its variables
# What the scripts in this folder share. They source it in the root of the repository.

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
umask 022

SUMMARY='backup, restore and disaster recovery for etcd'
DESCRIPTION='Takes encrypted snapshots of etcd and the Kubernetes control planes in it,
keeps them in a directory or an S3 bucket, proves on a schedule that they
restore, and rebuilds a cluster from them. Contains an etcd server and the
commands of etcdctl and etcdutl, in /usr/lib/holdfast/bin.'

# Debian and OCI call the architectures amd64 and arm64. Rust, RPM and the kernel have these names.
declare -A machines=([amd64]=x86_64 [arm64]=aarch64)

architecture_of() { # binary
  case $(LC_ALL=C readelf --file-header "$1") in
    *X86-64*) echo amd64 ;;
    *AArch64*) echo arm64 ;;
    *) echo "$1 is a program neither for amd64 nor for arm64" >&2; return 1 ;;
  esac
}

# The oldest version of glibc with which it runs.
glibc_of() { # binary
  readelf --version-info "$1" | grep -o 'GLIBC_2\.[0-9]*' | sort -uV | tail -1 | cut -d_ -f2
}

# Installs a tool into its own folder below $tools, unless an earlier run has finished that.
install_once() { # folder command...
  [ ! -e "$1/ready" ] || return 0
  rm -rf "$1"
  "${@:2}"
  touch "$1/ready"
}
