#!/usr/bin/env bash
# Builds the upstream programs that the tests compare Holdfast with, into one folder. All sources come
# from the Go module proxy; for some large programs a build from conda-forge is tried first.
# Only etcd-3.4 (with etcdctl-3.4) is unpacked from Debian 12's packages, which apt-get must offer.
#
#   tests/peers/build.sh              all that the tests need (make peers)
#   tests/peers/build.sh etcd-3.6     only the named ones
#
# Names: etcd-3.4, etcd-3.5 etcd-3.6 etcd-3.7 (each builds etcd-X, etcdctl-X, etcdutl-X), bbolt, bolt-peer,
# versitygw, minio, azurite (from npm), kms-plugin-ref, raft-scripts, raft-testdata (a folder: the text files of upstream's
# raft tests), k8s-fixtures (a folder: the test data of k8s.io/api for each supported release).
# Built only when named: etcd-suites (a folder: upstream's own test programs and their
# certificates, for make conformance), etcd-robustness (a folder: upstream's robustness tests, for
# make robustness), benchmark (upstream's load client), cargo-deny, helm,
# kube-apiserver, kube-controller-manager, kubectl (from conda-forge if
# micromamba is there; otherwise these three take many minutes), docker-compose (only from
# conda-forge).
# Each is built once per version: a stamp file beside the binaries records the version, and a
# missing or different stamp causes a new build.
#
#   HOLDFAST_PEERS   the folder; default ${XDG_CACHE_HOME:-~/.cache}/holdfast/peers
#
# Needs Go 1.27 or later and its module proxy. A first build takes about seven minutes on two cores.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
peers=${HOLDFAST_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/peers}
mkdir -p "$peers/.stamps"
peers=$(cd "$peers" && pwd)

declare -A version=(
  [etcd-3.4]=3.4.23 [etcd-3.5]=v3.5.35 [etcd-3.6]=v3.6.16 [etcd-3.7]=v3.7.3
  [bbolt]=v1.4.3 [versitygw]=v1.8.0 [kms-plugin-ref]=1 [raft-testdata]=v3.6.0 [raft-scripts]=1
  [bolt-peer]=1 [etcd-suites]=v3.6.16 [etcd-robustness]=v3.6.16
  [k8s-fixtures]=$(xargs <"$here/../../kube/schema/releases.txt") [kube-controller-manager]=v1.34.4
  [kube-apiserver]=v1.34.4 [kubectl]=v1.34.4 [helm]=v3.22.2 [azurite]=3.35.0 [cargo-deny]=0.19.0
  [docker-compose]=5.5.1
  # The proxy does not have every version of etcd's root module.
  [benchmark]=v3.6.14
  # MinIO's tags are not valid module versions; this is its last commit.
  [minio]=v0.0.0-20260212201848-7aac2a2c5b7c
)
# Programs that take minutes to build come from conda-forge where micromamba is installed.
declare -A conda_package=(
  [minio]=minio-server=2025.01.20.14.49.07 [helm]=kubernetes-helm=4.2.0 [cargo-deny]=cargo-deny=0.19.0
  [kube-apiserver]=kubernetes-server=1.34.3 [kubectl]=kubernetes-client=1.34.3
  [kube-controller-manager]=kubernetes-server=1.34.3 [docker-compose]=docker-compose=5.5.1
)
order=(etcd-3.6 etcd-3.5 etcd-3.7 bbolt bolt-peer versitygw kms-plugin-ref raft-testdata raft-scripts k8s-fixtures minio azurite etcd-3.4)

# Ignore the caller's Go workspace, use no C compiler, and download no other toolchain.
export GOWORK=off CGO_ENABLED=0 GOTOOLCHAIN=local
# Go builds faster without information for debuggers, and if its compiler collects less garbage.
export GOFLAGS='-gcflags=all=-dwarf=false -ldflags=-w' GOGC=400

say() { printf 'peers: %s\n' "$*" >&2; }

# Tries a command up to three times, because the proxy fails now and then.
retry() {
  local try log
  log=$(mktemp)
  for try in 1 2 3; do
    if "$@" >"$log" 2>&1; then rm -f "$log"; return 0; fi
    say "try $try of 3 failed: $*"
    sleep $((try * 2))
  done
  cat "$log" >&2; rm -f "$log"
  return 1
}

# Runs a function in a temporary folder with a new Go module.
in_a_module() { # function arguments...
  local work
  work=$(mktemp -d)
  (
    cd "$work"
    GOFLAGS+=' -mod=mod'
    go mod init holdfast.invalid/peer 2>/dev/null
    "$@"
  )
  chmod -R u+w "$work"; rm -rf "$work"
}

# The first `go get` may leave some versions undecided; the second one fixes them.
require() { retry go get "$@"; retry go get "$@"; }

# Replaces the folder of that name by a new one.
put_in_place() { # new_folder name
  rm -rf "${peers:?}/$2"
  mv "$1" "$peers/$2"
}

# `go install` refuses etcd's modules, because they replace one another by relative path. Go ignores the
# replacements of dependencies, so a new module that requires all three gets the right versions.
build_etcd() { # series version
  require "go.etcd.io/etcd/server/v3@$2" "go.etcd.io/etcd/etcdctl/v3@$2" "go.etcd.io/etcd/etcdutl/v3@$2"
  go build -buildvcs=false -o "etcd-$1" go.etcd.io/etcd/server/v3
  go build -buildvcs=false -o "etcdctl-$1" go.etcd.io/etcd/etcdctl/v3
  go build -buildvcs=false -o "etcdutl-$1" go.etcd.io/etcd/etcdutl/v3
  mv -f "etcd-$1" "etcdctl-$1" "etcdutl-$1" "$peers/"
}

# Built like etcd, for the same reason.
build_benchmark() { # version
  require "go.etcd.io/etcd/v3/tools/benchmark@$1"
  go build -buildvcs=false -o benchmark go.etcd.io/etcd/v3/tools/benchmark
  mv -f benchmark "$peers/"
}

build_installed() { # package@version
  local work
  work=$(mktemp -d)
  GOBIN=$work retry go install "$1"
  mv -f "$work"/* "$peers/"
  rm -rf "$work"
}

build_crate() { # name version
  cargo install --quiet --locked --force --root "$peers/.cargo" "$1@$2"
  ln -sf ".cargo/bin/$1" "$peers/$1"
}

# Builds one of our own programs, which use upstream's libraries.
build_own() { # folder name
  local work
  work=$(mktemp -d)
  cp "$here/$1/"* "$work/"
  (cd "$work" && GOFLAGS="$GOFLAGS -mod=mod" retry go build -buildvcs=false -o "$work/$2" .)
  mv -f "$work/$2" "$peers/"
  rm -rf "$work"
}

# Kubernetes' module requires its own parts with the version v0.0.0, which does not exist. The new
# module replaces each by the release that belongs to the same Kubernetes version.
build_kube() { # command version
  local modfile module package=k8s.io/component-base/version
  retry go mod download "k8s.io/kubernetes@$2"
  modfile=$(go mod download -json "k8s.io/kubernetes@$2" | sed -n 's/^.*"GoMod": "\(.*\)".*$/\1/p')
  go mod edit -require="k8s.io/kubernetes@$2"
  grep -E '^(go|godebug) ' "$modfile" >go.mod.more
  sed -i '/^go /d' go.mod
  cat go.mod.more >>go.mod
  for module in $(sed -n 's/^[[:space:]]*\(k8s\.io\/[a-z0-9-]*\) v0\.0\.0\( .*\)\{0,1\}$/\1/p' "$modfile"); do
    go mod edit -replace="$module=$module@v0.${2#v1.}"
  done
  local flags="-s -w -X $package.gitVersion=$2 -X $package.gitMajor=1 -X $package.gitMinor=$(cut -d. -f2 <<<"$2")"
  retry go build -buildvcs=false -trimpath -ldflags "$flags" -o "$1" "k8s.io/kubernetes/cmd/$1"
  mv -f "$1" "$peers/"
}

# Copies the files that upstream's test programs need.
copy_fixtures() { cp -R "$(go list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)/fixtures" "$1"; }

# Builds upstream's test programs `common` and `e2e`. They also need a sample configuration file of
# etcd's root module, of which the proxy has only some versions.
sample_version=v3.6.14
build_suites() { # version
  retry go get -t "go.etcd.io/etcd/tests/v3/e2e@$1" "go.etcd.io/etcd/tests/v3/common@$1"
  mkdir made
  go test -c -o made/e2e.test go.etcd.io/etcd/tests/v3/e2e
  go test -c -tags e2e -o made/common.test go.etcd.io/etcd/tests/v3/common
  copy_fixtures made/fixtures
  retry go mod download "go.etcd.io/etcd/v3@$sample_version"
  cp "$(go env GOMODCACHE)/go.etcd.io/etcd/v3@$sample_version/etcd.conf.yml.sample" made/
  chmod -R u+w made
  put_in_place made etcd-suites
}

# Builds upstream's robustness tests. They read the log of the server that they test.
build_robustness() { # version
  retry go get -t "go.etcd.io/etcd/tests/v3/robustness@$1"
  mkdir made
  go test -c -o made/robustness.test go.etcd.io/etcd/tests/v3/robustness
  copy_fixtures made/fixtures
  chmod -R u+w made
  put_in_place made etcd-robustness
}

# Copies text files only, into the folders interaction, quorum and confchange.
fetch_raft_testdata() { # version
  local module
  retry go get "go.etcd.io/raft/v3@$1"
  module=$(go list -m -f '{{.Dir}}' go.etcd.io/raft/v3)
  mkdir files
  cp -R "$module/testdata" files/interaction
  cp -R "$module/quorum/testdata" files/quorum
  cp -R "$module/confchange/testdata" files/confchange
  chmod -R u+w files
  put_in_place files raft-testdata
}

# Copies each object as protobuf and as JSON, into a folder per release.
fetch_k8s_fixtures() { # versions
  local release
  mkdir files
  for release in $1; do
    retry go mod download "k8s.io/api@$release"
    mkdir "files/$release"
    cp "$(go env GOMODCACHE)/k8s.io/api@$release/testdata/HEAD/"*.{pb,json} "files/$release"
  done
  put_in_place files k8s-fixtures
}

fetch_azurite() { # version
  mkdir -p "$peers/.npm"
  retry npm install --prefix "$peers/.npm" --ignore-scripts --no-audit --no-fund "azurite@$1"
  ln -sf .npm/node_modules/.bin/azurite-blob "$peers/azurite"
}

# Unpacks Debian's packages without installing them. The package lists are its own, because the
# machine's may be missing or stale, and only root can update those.
fetch_debian_etcd() ( # series version
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  cd "$work"
  mkdir -p lists/partial
  apt=(apt-get -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work")
  retry "${apt[@]}" update
  retry "${apt[@]}" download "etcd-server=$2-*" "etcd-client=$2-*" ||
    { say "apt-get offers no etcd $2; add Debian 12 (bookworm) to its sources"; exit 1; }
  for package in ./*.deb; do dpkg-deb -x "$package" files; done
  mv -f files/usr/bin/etcd "$peers/etcd-$1"
  mv -f files/usr/bin/etcdctl "$peers/etcdctl-$1"
)

# Fails if the program has to be built after all.
fetch_from_conda() { # name
  local package=${conda_package[$1]:-} prefix=$peers/.conda/$1
  [ -n "$package" ] && command -v micromamba >/dev/null || return 1
  rm -rf "$prefix"
  micromamba create -q -y -p "$prefix" --override-channels -c conda-forge "$package" >&2 &&
    [ -x "$prefix/bin/$1" ] && ln -sf "$prefix/bin/$1" "$peers/$1"
}

build() {
  local name=$1 wanted=${version[$1]:-}
  [ -n "$wanted" ] || { say "no such peer: $name (have: ${order[*]})"; exit 2; }
  # The version of our own programs is a hash of their sources.
  local own=
  case $name in kms-plugin-ref) own=kmsplugin ;; raft-scripts) own=raftscripts ;; bolt-peer) own=boltpeer ;; esac
  [ -z "$own" ] || wanted=$(cat "$here/$own"/* | sha256sum | cut -c1-16)
  local stamp=$peers/.stamps/$name
  local made=("$name") file whole=yes
  case $name in
    etcd-suites) made=(etcd-suites/common.test etcd-suites/e2e.test) ;;
    etcd-robustness) made=(etcd-robustness/robustness.test) ;;
    etcd-3.4) made+=(etcdctl-3.4) ;;
    etcd-*) made+=("etcdctl-${name#etcd-}" "etcdutl-${name#etcd-}") ;;
  esac
  # An interrupted build or a full disk leaves empty files, which are built again.
  for file in "${made[@]}"; do [ -s "$peers/$file" ] && [ -x "$peers/$file" ] || whole=no; done
  if [ "$whole" = yes ] && [ "$(cat "$stamp" 2>/dev/null)" = "$wanted" ]; then return; fi
  [[ $name = cargo-deny || $name = etcd-3.4 ]] || command -v go >/dev/null || { say "Go is not installed; it is needed to build upstream's etcd"; exit 1; }
  say "building $name $wanted"
  rm -f "$stamp"
  fetch_from_conda "$name" || case $name in
    etcd-suites)    in_a_module build_suites "$wanted" ;;
    etcd-robustness) in_a_module build_robustness "$wanted" ;;
    etcd-3.4)       fetch_debian_etcd 3.4 "$wanted" ;;
    etcd-*)         in_a_module build_etcd "${name#etcd-}" "$wanted" ;;
    benchmark)      in_a_module build_benchmark "$wanted" ;;
    cargo-deny)     build_crate "$name" "$wanted" ;;
    docker-compose) say "docker-compose needs micromamba and conda-forge"; exit 1 ;;
    azurite)        fetch_azurite "$wanted" ;;
    bbolt)          build_installed "go.etcd.io/bbolt/cmd/bbolt@$wanted" ;;
    versitygw)      build_installed "github.com/versity/versitygw/cmd/versitygw@$wanted" ;;
    helm)           build_installed "helm.sh/helm/v3/cmd/helm@$wanted" ;;
    minio)          build_installed "github.com/minio/minio@$wanted" ;;
    kms-plugin-ref | raft-scripts | bolt-peer) build_own "$own" "$name" ;;
    kube*)          in_a_module build_kube "$name" "$wanted" ;;
    k8s-fixtures)   in_a_module fetch_k8s_fixtures "$wanted" ;;
    raft-testdata)  in_a_module fetch_raft_testdata "$wanted" ;;
  esac
  printf '%s\n' "$wanted" >"$stamp"
}

# Two builds at once would write the same files, so the second one waits.
exec 9>"$peers/.lock"
flock 9
[ $# -gt 0 ] || set -- "${order[@]}"
for name in "$@"; do build "$name"; done
say "ready in $peers"
