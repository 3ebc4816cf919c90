# shellcheck shell=bash
# `setup` with the single binary, and then the package. Runs inside the clean root of ../installing.sh, with /tmp/*.deb.
trap 'echo "single-binary.sh: line $LINENO has failed: $BASH_COMMAND" >&2' ERR
exec >/tmp/single-binary.log
export PATH=/tmp/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
unset {HTTP,HTTPS,ALL,NO}_PROXY {http,https,all,no}_proxy
cd /tmp || exit

single=/usr/local/bin/holdfast
unit=/etc/systemd/system/holdfast-agent.service
link=/etc/systemd/system/multi-user.target.wants/holdfast-agent.service
fails() { ! "$@"; }
install_package() { : >calls; dpkg -i /tmp/holdfast_*.deb 2>&1 | tee said; }
remove_package() { : >calls; dpkg --purge holdfast; }

dpkg -x /tmp/holdfast_*.deb unpacked
install unpacked/usr/bin/holdfast "$single"
ETCD_DATA_DIR=/tmp/data holdfast server >/tmp/server.log 2>&1 &
server=$!
holdfast ctl --dial-timeout 60s --command-timeout 60s put greeting hello
holdfast config init --to /srv/vault --keys /etc/holdfast/encryption.yaml

# Without systemd, setup writes nothing.
fails holdfast setup 2>said
grep 'systemd does not run' said
[ "$(ls /etc/holdfast)" = agent.yaml ]
[ ! -e "$unit" ]
[ ! -e /srv/vault ]

# From here on, systemctl only records its calls.
made=$(mkdir -pv bin /run/systemd/system "${link%/*}" | grep -o '/[a-z./-]*')
printf '#!/bin/sh\necho "$*" >>/tmp/calls\n' >bin/systemctl
chmod +x bin/systemctl

# The proxy is added to an existing agent.env once, and the file is not stored.
printf 'AWS_REGION=own' >/etc/holdfast/agent.env
https_proxy=http://user:secret@127.0.0.1:3128 holdfast setup
grep -x 'restart holdfast-agent' calls
echo 'controlPlane: {paths: [/etc/holdfast]}' >>/etc/holdfast/agent.yaml
https_proxy=http://127.0.0.1:3129 holdfast setup 2>said
grep 'keeps the proxy' said
[ "$(grep -v '^#' /etc/holdfast/agent.env | xargs)" = 'AWS_REGION=own https_proxy=http://user:secret@127.0.0.1:3128' ]
[ -z "$(find /etc/holdfast/agent.env -perm /007)" ]
holdfast files extract stored
grep -r controlPlane stored
fails grep -r user:secret stored
kill "$server"
wait "$server" || true
ln -s "$unit" "$link"
cp "$unit" written

# The package takes over the unit as setup has written it, and as an earlier release has.
for text in written released-agent.service; do
  cp "$text" "$unit"
  ln -sf "$unit" "$link"
  install_package
  [ "$(readlink -f "$(command -v holdfast)")" = /usr/bin/holdfast ]
  [ ! -e "$unit" ]
  cmp "$text" "$unit.before-package"
  [ "$(readlink "$link")" = /usr/lib/systemd/system/holdfast-agent.service ]
  grep /srv/vault "$unit".d/*.conf
  grep -x 'try-restart holdfast-agent.service' calls
  remove_package
  grep -x 'stop holdfast-agent.service' calls
  holdfast --version
done

# An edited unit stays, runs the package's binary, and outlives the package.
sed 's/^Nice=.*/Nice=5/' written | tee edited >"$unit"
install_package
grep 'settings of your own' said
[ "$(readlink "$single")" = /usr/bin/holdfast ]
grep -x 'try-restart holdfast-agent.service' calls
remove_package
fails grep holdfast-agent calls
cmp edited "$unit"
holdfast --version

# So does a wrapper script, with its unit.
cp written "$unit"
printf '#!/bin/sh\nexec /opt/holdfast "$@"\n' | tee wrapper >"$single"
install_package
grep "runs $single, not" said
remove_package
fails grep holdfast-agent calls
cmp wrapper "$single"
cmp written "$unit"

# shellcheck disable=SC2086  # one folder on each line
rm -rf $made "$single" "$unit"* "$link" /etc/holdfast /var/lib/holdfast* /srv/vault /run/holdfast-recover.lock
