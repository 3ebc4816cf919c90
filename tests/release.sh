#!/usr/bin/env bash
# Installs the files of `make release` outside the checkout, and uses them. Runs as root on amd64.
#
#   tests/release.sh DIRECTORY [EARLIER.deb]
#
# With the package of an earlier release, it also upgrades that one under real systemd, on a machine of recovery/rig.sh.
# Everything else runs with mounts, processes and a network of its own. qemu needs Linux 6.7 for a binfmt_misc of its own.
set -euo pipefail
release=$(realpath "${1:?usage: tests/release.sh DIRECTORY [EARLIER.deb]}")
earlier=${2:+$(realpath "$2")}
repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
export repository
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
cd "$work"
say() { echo "release: $*" >&2; }

say "the checksums and the architectures"
(cd "$release" && sha256sum --check --quiet SHA256SUMS && [ "$(wc -l <SHA256SUMS)" = "$(find . -type f ! -name SHA256SUMS | wc -l)" ])
mkdir oci
tar -C oci -xf "$release"/*.oci.tar
for names in 'amd64 x86_64 x86-64' 'arm64 aarch64 aarch64'; do
  read -r architecture machine described <<<"$names"
  mkdir -p "$architecture"/{tarball,deb,rpm,image}
  tar -C "$architecture/tarball" --strip-components 1 -xf "$release"/*-"$architecture".tar.gz
  dpkg-deb -x "$release"/holdfast_*_"$architecture".deb "$architecture/deb"
  rpm2cpio "$release"/*."$machine".rpm | cpio --quiet -idD "$architecture/rpm"
  python3 - "$architecture" "$release"/*-"$architecture".cdx.json <<'END' | xargs -n 1 tar -C "$architecture/image" -xf
import json, sys
def path(entry): return "oci/blobs/" + entry["digest"].replace(":", "/")
def read(name): return json.load(open(name))
assert {"tokio", "zstd-sys"} <= {library["name"] for library in read(sys.argv[2])["components"]}
[index] = read("oci/index.json")["manifests"]
[image] = [entry for entry in read(path(index))["manifests"] if entry["platform"]["architecture"] == sys.argv[1]]
print(*map(path, read(path(image))["layers"]))
END
  diff -r --no-dereference "$architecture"/{deb,rpm}
  zgrep -q 'Daan Leijen' "$architecture/image/usr/share/doc/holdfast/third-party-licences.txt.gz"
  # The image trusts public authorities, and none that was added to this machine.
  python3 - "$architecture/image/etc/ssl/certs/ca-certificates.crt" <<'END'
import pathlib, sys
def certificates(path): return set("".join(path.read_text().split()).split("-----")[2::4])
trusted = certificates(pathlib.Path(sys.argv[1]))
assert len(trusted) > 100, len(trusted)
for private in pathlib.Path("/usr/local/share/ca-certificates").rglob("*.crt"):
    assert not certificates(private) & trusted, private
END
  for binary in "$architecture"/{tarball,{deb,rpm,image}/usr/bin}/holdfast; do
    file "$binary" | cut -d, -f1,2 | grep "$described"
    cmp "$binary" "$architecture/tarball/holdfast"
  done
done

# The commands of the tutorial, up to a heading. The `holdfast` on PATH runs them in a new folder.
tutorial() { # folder heading
  mkdir "$1"
  sed -n "/^## $2/q; /^\`\`\`sh/,/^\`\`\`/{/^\`\`\`/!p}" "$repository/docs/guide/tutorial.md" >"$1.sh"
  # shellcheck disable=SC2016  # for the inner shell
  echo 'kill $! && wait $! || true' >>"$1.sh"
  # The tutorial waits for a server that ends by a signal.
  sed -i 's/wait \$!$/& || true/' "$1.sh"
  (cd "$1" && bash -e "../$1.sh") >"$1.log" 2>&1 && grep 'Drill of snapshot 2 PASSED' "$1.log" && return
  cat "$1.log"
  return 1
}

# Restores and drills the vault in a folder of the tutorial, and serves its data directory.
read_other() { # folder
  cd "$1"
  holdfast drill --from ./vault --keys keys.yaml | grep PASSED
  sed -n '/^holdfast server/,/&$/{p;/&$/q}' "../$1.sh" >serve.sh
  # shellcheck disable=SC1091
  source serve.sh
  [ "$(holdfast ctl --endpoints 127.0.0.1:23790 --dial-timeout 1m --command-timeout 1m get --print-value-only /greeting)" = hello ]
  holdfast ctl --endpoints 127.0.0.1:23790 put /other architecture
  holdfast backup --endpoints 127.0.0.1:23790 --to ./vault --keys keys.yaml
  holdfast drill --from ./vault --keys keys.yaml | grep PASSED
  kill $!
  wait $! || true
}
export -f tutorial read_other

# Runs a script with a layer above /usr, /var and /etc, so that packages can be installed.
# shellcheck disable=SC2016  # for the inner shell
isolated() { # script
  unshare --mount --net --pid --fork --mount-proc --kill-child bash -euo pipefail -c '
    ip link set lo up
    layer=$(mktemp -dp .) && mount -t tmpfs none "$layer"
    for folder in usr var etc; do
      mkdir "$layer/$folder"{,.work}
      mount -t overlay none -o "lowerdir=/$folder,upperdir=$layer/$folder,workdir=$layer/$folder.work" "/$folder"
    done
    mount -t tmpfs none /run
    rm -rf /etc/holdfast /usr/local/bin/holdfast
    PATH=/usr/local/bin:/usr/bin:/usr/sbin
    '"$1" "$release"
}

# shellcheck disable=SC2016  # for the inner shells
{
  say "the tarball, the Debian package and the RPM"
  isolated 'install amd64/tarball/holdfast /usr/local/bin/; holdfast --version; tutorial from-tarball "Clean up"'
  isolated 'dpkg -i "$0"/holdfast_*_amd64.deb >/dev/null; tutorial from-deb "Lose etcd"'
  isolated 'install amd64/tarball/holdfast /usr/local/bin/
    rpm=(rpm --dbpath /var/lib/rpm)
    "${rpm[@]}" --install --nodeps "$0"/*.x86_64.rpm
    [ "$(readlink /usr/local/bin/holdfast)" = /usr/bin/holdfast ]
    tutorial from-rpm "Lose etcd"
    "${rpm[@]}" --erase holdfast
    [ ! -e /usr/bin/holdfast ] && [ ! -e /usr/share/doc/holdfast ] && cmp {amd64/tarball,/usr/local/bin}/holdfast'

  # With larger pages than the host's, qemu ends the map of a file at the file's present end, and gives zeros after it.
  # With a limit on its address space, the server maps its database anew at each growth, which avoids that.
  say "arm64 under qemu, with pages of 64 KiB and the C library of the image"
  unshare --map-root-user --mount --net --pid --fork --mount-proc --kill-child bash -euo pipefail -c '
    ip link set lo up
    mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
    cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
    export QEMU_LD_PREFIX=$PWD/arm64/image QEMU_PAGESIZE=65536
    ulimit -v 8000000
    (PATH=$PWD/arm64/tarball:$PATH; holdfast --version; tutorial from-arm64 "Clean up"; read_other from-tarball)
    (PATH=$PWD/amd64/tarball:$PATH; read_other from-arm64)'
}

if [ -n "$earlier" ]; then
  say "the upgrade of $(basename "$earlier") under systemd"
  rig=$repository/tests/recovery/rig.sh
  export RIG=$work/rig BARE=1
  trap '"$rig" down; rm -rf --one-file-system "$work"' EXIT
  "$rig" tools
  "$rig" boot e1 10.0.0.1
  cp "$earlier" "$RIG/shared/earlier.deb"
  cp "$release"/holdfast_*_amd64.deb "$RIG/shared/new.deb"
  "$rig" on e1 bash -euo pipefail <<'END'
dpkg -i /shared/earlier.deb >/dev/null
systemctl enable --now holdfast-server
holdfast ctl --dial-timeout 1m --command-timeout 1m put /greeting hello
holdfast setup /srv/vault
agent=$(systemctl show --value -p MainPID holdfast-agent)
dpkg -i /shared/new.deb
now=$(systemctl show --value -p MainPID holdfast-agent)
[ "$now" != "$agent" ]
cmp "/proc/$now/exe" /usr/bin/holdfast
systemctl restart holdfast-server
holdfast ctl --dial-timeout 1m --command-timeout 1m put /after upgrade
holdfast backup
holdfast drill | grep PASSED
[ "$(holdfast get /greeting)" = hello ]
END
fi
say "all is well"
