#!/usr/bin/env bash
# Lays out the files that the packages install. The tarball takes its files from here too.
#
#   etc/packages/files.sh BINARY ROOT    writes ROOT/usr
#
# The binary writes the man pages and completions. If it is for another architecture, HOLDFAST_NATIVE names one that runs here.
set -euo pipefail
binary=$(realpath "${1:?usage: etc/packages/files.sh BINARY ROOT}")
root=$(realpath -m "${2:?usage: etc/packages/files.sh BINARY ROOT}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source etc/packages/common.sh

doc=$root/usr/share/doc/holdfast
install -D -m 755 "$binary" "$root/usr/bin/holdfast"
install -d "$root/usr/lib/holdfast/bin"
for name in etcd etcdctl etcdutl; do ln -s ../../../bin/holdfast "$root/usr/lib/holdfast/bin/$name"; done

install -d "$root/usr/lib/systemd/system"
for unit in systemd/*.{service,timer}; do
  sed 's|/usr/local/bin/holdfast|/usr/bin/holdfast|g' "$unit" >"$root/usr/lib/systemd/system/${unit##*/}"
done
install -D -m 644 -t "$root/usr/share/holdfast" systemd/drill-api-server.conf

install -d "$root/usr/share/bash-completion/completions" "$root/usr/share/fish/vendor_completions.d" \
  "$root/usr/share/zsh/vendor-completions"
"${HOLDFAST_NATIVE:-$binary}" generate --man "$root/usr/share/man/man1" \
  --bash-completion "$root/usr/share/bash-completion/completions/holdfast" \
  --fish-completion "$root/usr/share/fish/vendor_completions.d/holdfast.fish" \
  --zsh-completion "$root/usr/share/zsh/vendor-completions/_holdfast"
gzip -9n "$root"/usr/share/man/man1/*

install -d "$doc/examples"
cp -RL etc/{agent.yaml,encryption.yaml,prometheus,grafana,kubernetes,helm} "$doc/examples"
install -D -m 644 -t "$doc/examples/compose" etc/compose/{compose,agent}.yaml
# The manual links to these files by their places in the repository.
cp -R --parents README.md SECURITY.md CHANGELOG.md CONTRIBUTING.md LICENSE docs systemd tests/promises.md vault/proto/vault.proto "$doc"
ln -s examples "$doc/etc"
cp etc/packages/debian/copyright "$doc/copyright"
etc/packages/licences.py | gzip -9n >"$doc/third-party-licences.txt.gz"
# The modes in a checkout follow the umask of whoever made it.
chmod -R u=rwX,go=rX "$root/usr"
