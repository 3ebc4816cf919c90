# shellcheck shell=bash disable=SC2091  # the units' commands are meant to be run
# Runs inside the clean root of ../installing.sh, with /tmp/*.deb.

dpkg -i /tmp/holdfast_*.deb >/tmp/dpkg.log
holdfast --version
/usr/lib/holdfast/bin/etcdctl version
zcat /usr/share/man/man1/holdfast.1.gz | grep -q '^\.TH holdfast'
bash -c '. /usr/share/bash-completion/completions/holdfast && complete -p holdfast' >/dev/null
[ -z "$(find /etc/systemd/system -name 'holdfast*')" ] # nothing is enabled
[ -s /usr/share/holdfast/drill-api-server.conf ]
[ ! -e /etc/holdfast ]
[ -s /usr/share/doc/holdfast/SECURITY.md ]
[ -s /usr/share/doc/holdfast/docs/reference/recovery.md ]

# What a unit runs, with its state directory.
command_of() { sed -n "s/^${2:-ExecStart}=//p" "/usr/lib/systemd/system/$1"; }

install -d -m 700 /etc/holdfast /var/lib/holdfast /var/lib/holdfast-drill /var/lib/holdfast-server
install -m 600 /usr/share/doc/holdfast/examples/{agent,encryption}.yaml /etc/holdfast
# Two things are to be changed, as the file says; and this etcd has no TLS, and no unit runs it.
sed -i -e 's|^  url: .*|  url: /srv/vault|' -e 's|https://127.0.0.1:2379|http://127.0.0.1:2379|' \
  -e '/^  \(ca\|cert\|key\)File:/d' -e '/^controlPlane:/d' /etc/holdfast/agent.yaml
secret=$(head -c 32 /dev/urandom | base64)
sed -i "s|secret: .*|secret: $secret|" /etc/holdfast/encryption.yaml
mkdir -p /srv/vault

ETCD_DATA_DIR=/var/lib/holdfast-server $(command_of holdfast-server.service) >/tmp/server.log 2>&1 &
server=$!
for _ in $(seq 300); do
  holdfast ctl endpoint health >/dev/null 2>&1 && break
  sleep 0.1
done
holdfast ctl put greeting hello

holdfast vault init --name test
holdfast config check --connect
$(command_of holdfast-agent.service) >/tmp/agent.log 2>&1 &
agent=$!
for _ in $(seq 300); do
  [ -S /var/lib/holdfast/agent.sock ] && break
  sleep 0.1
done
holdfast agent --once
holdfast status
[ "$(holdfast get greeting)" = hello ]
# A reload fails with a bad file, and the agent goes on.
read -ra reload <<<"$(command_of holdfast-agent.service ExecReload)"
[ "${reload[0]}" = /usr/bin/holdfast ]
echo 'noSuchField: 1' >>/etc/holdfast/agent.yaml
if "${reload[@]}"; then echo "a bad configuration was reloaded" >&2; exit 1; fi
sed -i '/^noSuchField:/d' /etc/holdfast/agent.yaml
"${reload[@]}"
kill -0 "$agent"
$(command_of holdfast-drill.service)
kill "$agent" "$server"
wait "$agent" "$server" || true

# The member's data is lost, and restored as the README says.
rm -r /var/lib/holdfast-server/member
holdfast restore --from /srv/vault --keys /etc/holdfast/encryption.yaml \
  --name default --data-dir /var/lib/holdfast-server --peer-url http://localhost:2380
ETCD_DATA_DIR=/var/lib/holdfast-server $(command_of holdfast-server.service) >>/tmp/server.log 2>&1 &
server=$!
[ "$(holdfast ctl --command-timeout 60s get --print-value-only greeting)" = hello ]
kill "$server"
wait "$server" || true

dpkg --purge holdfast >>/tmp/dpkg.log
[ -e /etc/holdfast/encryption.yaml ] # the vault's keys outlive the package
rm -rf /etc/holdfast /var/lib/holdfast* /srv/vault
