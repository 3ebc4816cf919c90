#!/usr/bin/env bash
# Test machines for kubeadm on one Linux host. kubeadm, kubelet, containerd, runc and the control plane are real.
#
#   rig.sh tools [HOLDFAST]      fetch the programs and make the images; again for a new Holdfast binary
#   rig.sh cluster NAME...       machines at 10.0.0.1, .2, ... and a cluster on them; a name w... is a worker
#   rig.sh boot NAME [ADDRESS]   a bare machine in 10.0.0.0/24; without an address, a halted one comes back
#   rig.sh on NAME [COMMAND...]  run a command as root there; without one, bash reads standard input
#   rig.sh init NAME             write /root/kubeadm.yaml and a key for Secrets, and run `kubeadm init`
#   rig.sh join NAME VIA         run the `kubeadm join` that the control-plane node VIA prints
#   rig.sh endpoint ADDRESS      let the name api.rig.test mean this address, on all machines
#   rig.sh store                 S3 with the bucket `backups`; its variables are in /shared/agent.env
#   rig.sh halt NAME...          kill all processes of a machine and keep its files
#   rig.sh destroy NAME...       the same, and delete its files
#   rig.sh down                  remove all but the tools
#
# RIG        the machines' files, as $RIG/nodes/NAME/root; $RIG/shared is /shared on each. Not on overlayfs.
# RIG_TOOLS  programs and images, about 0.7 GB. A control-plane machine takes another 0.8 GB.
# PEERS      has etcd-3.6, etcdctl-3.6 and versitygw, from tests/peers/build.sh
# ENDPOINT   controlPlaneEndpoint for `init`; default api.rig.test:6443; empty for none
#
# Needs root, cgroup v1, Debian 12 on amd64, micromamba, iproute2 and procps. Exit code 77: it cannot run here.
#
# The host stays as it is. No package is installed. A machine has its own root directory and its own mount,
# network, UTS, IPC, PID and cgroup namespaces. The network has no way out. /usr, /sys and the global sysctls are
# read-only. Its cgroups lie below the caller's, whose limits hold, and are removed with it.
#
# Not real: systemctl (a script that knows kubelet and the agent), the images (made here, with busybox as pause), and
# OOM priorities (all keep the caller's). Absent: kube-proxy, CoreDNS, a load balancer, pod routes between machines.
set -euo pipefail

self=$(realpath "${BASH_SOURCE[0]}")
RIG=$(realpath -m "${RIG:-$HOME/.cache/holdfast/rig}")
RIG_TOOLS=$(realpath -m "${RIG_TOOLS:-$HOME/.cache/holdfast/rig-tools}")
PEERS=${PEERS:-$HOME/.cache/holdfast/peers}
export RIG RIG_TOOLS PEERS
kubernetes=1.34.3
registry=localhost/rig
gateway=10.0.0.254
node_env=(env -i HOME=/root LANG=C.UTF-8 PATH=/usr/local/bin:/opt/rig/bin:/usr/sbin:/usr/bin)

die() { echo "rig: $*" >&2; exit 1; }
cannot() { echo "rig: cannot run here: $*" >&2; exit 77; }
check_name() { [[ $1 =~ ^[a-z][a-z0-9]{0,11}$ ]] || die "not a name for a machine: $1"; }

await() { # seconds command...
  local end=$((SECONDS + $1)); shift
  until "$@" >/dev/null 2>&1; do ((SECONDS < end)) || die "waited in vain for: $*"; sleep 0.3; done
}

# Programs and images

image() { # file reference entry-point program [link...]
  local file=$1 reference=$2 entry=$3 program=$4 work library link; shift 4
  work=$(mktemp -d "$RIG_TOOLS/image.XXXXXX")
  install -D "$program" "$work/root/usr/bin/${program##*/}"
  install -d -m 1777 "$work/root/tmp"
  for link; do ln -s "${program##*/}" "$work/root/usr/bin/$link"; done
  # conda-forge's programs need the loader, although ldd calls them static.
  for library in /lib64/ld-linux-x86-64.so.2 $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*'); do
    install -D "$library" "$work/root$library"
  done
  [ "$file" != holdfast ] || install -D -m 644 {,"$work/root"}/etc/ssl/certs/ca-certificates.crt
  tar -C "$work/root" -cf "$work/layer.tar" .
  cat >"$work/config.json" <<END
{"architecture": "amd64", "os": "linux", "config": {"Env": ["PATH=/usr/bin"], "Entrypoint": [$entry]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <"$work/layer.tar" | cut -c1-64)"]}}
END
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$reference\"], \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
  tar -C "$work" -cf "$RIG_TOOLS/images/$file.tar" manifest.json config.json layer.tar
  rm -rf "$work"
}

fetch_programs() {
  local work=$RIG_TOOLS/download package
  command -v micromamba >/dev/null || cannot "no micromamba"
  rm -rf "$work"; mkdir -p "$work" "$RIG_TOOLS"/{bin,cni,images}
  micromamba create -q -y -r "$work/mamba" -p "$work/conda" --override-channels -c conda-forge \
    kubernetes-{server,node,client}=$kubernetes
  (cd "$work" && apt-get -qq download containerd runc busybox-static containernetworking-plugins)
  for package in "$work"/*.deb; do dpkg-deb -x "$package" "$work/deb"; done
  cp "$work"/conda/bin/kube{adm,let,ctl,-apiserver,-controller-manager,-scheduler} "$work"/deb/bin/busybox \
    "$work"/deb/usr/bin/{containerd,containerd-shim-runc-v2,ctr} "$work"/deb/usr/sbin/runc "$RIG_TOOLS/bin"
  cp "$work"/deb/usr/lib/cni/{loopback,ptp,host-local} "$RIG_TOOLS/cni"
  rm -rf "$work"
}

do_tools() {
  local bin=$RIG_TOOLS/bin reference name
  if [ ! -e "$RIG_TOOLS/has-$kubernetes" ]; then
    [ -x "$PEERS/etcd-3.6" ] || cannot "no $PEERS/etcd-3.6"
    fetch_programs
    cp "$PEERS/etcd-3.6" "$bin/etcd"
    cp "$PEERS/etcdctl-3.6" "$bin/etcdctl"
    for reference in $("$bin/kubeadm" config images list --kubernetes-version $kubernetes --image-repository $registry); do
      name=${reference##*/}; name=${name%:*}
      case $name in
        coredns | kube-proxy) ;;
        pause)
          image pause "$reference" '"sleep", "inf"' "$bin/busybox" sleep sh cat
          echo "$reference" >"$RIG_TOOLS/pause" ;;
        *) image "$name" "$reference" '' "$bin/$name"; rm "$bin/$name" ;; # A node has these only as images.
      esac
    done
    touch "$RIG_TOOLS/has-$kubernetes"
  fi
  [ $# -gt 0 ] || return 0
  install -s "$1" "$bin/holdfast"
  image holdfast "holdfast:$("$bin/holdfast" --version | awk 'NR == 1 { print $2 }')" '"holdfast"' "$bin/holdfast" \
    etcd etcdctl etcdutl
}

# Processes and cgroups. A process is known by its id and its start time, so an id that is used again is not hit.

started_at() { awk '{ sub(/.*\) /, ""); if ($1 != "Z") print $20 }' "/proc/$1/stat" 2>/dev/null; }

pid_of() { # directory
  local pid start
  [ -e "$1/pid" ] && read -r pid start <"$1/pid" && [ "$(started_at "$pid")" = "$start" ] && echo "$pid"
}

note_pid() { # directory; /proc is still the host's
  local pid _
  read -r pid _ </proc/self/stat
  echo "$pid $(started_at "$pid")" >"$1/pid"
}

gone() { ! pid_of "$1"; }

end_processes() { # directory; the end of process 1 ends all in its namespace
  local pid
  if pid=$(pid_of "$1"); then kill -KILL "$pid"; await 60 gone "$1"; fi
  rm -f "$1/pid"
}

make_cgroups() { # directory
  local _ controllers path hierarchy group
  while IFS=: read -r _ controllers path; do
    hierarchy=${controllers#name=}; hierarchy=${hierarchy:-unified}
    [ -d "/sys/fs/cgroup/$hierarchy" ] || continue
    group=/sys/fs/cgroup/$hierarchy${path%/}/holdfast-rig-$$-${1##*/}
    mkdir "$group" || cannot "no cgroup $group"
    echo "$group $hierarchy $controllers" >>"$1/cgroups"
    if [ "$hierarchy" = cpuset ]; then
      cat "$group/../cpuset.cpus" >"$group/cpuset.cpus"
      cat "$group/../cpuset.mems" >"$group/cpuset.mems"
    fi
  done </proc/self/cgroup
}

enter_cgroups() { # directory
  local group _
  while read -r group _; do echo $BASHPID >"$group/cgroup.procs"; done <"$1/cgroups"
}

remove_cgroups() { # directory
  local group _
  [ -e "$1/cgroups" ] || return 0
  while read -r group _; do
    [ ! -d "$group" ] || await 30 find "$group" -depth -type d -exec rmdir {} +
  done <"$1/cgroups"
  rm "$1/cgroups"
}

# The network: a bridge in a namespace that has no other interface.

in_network() { nsenter -t "$(pid_of "$RIG/network")" -n -p "$@"; }

start_network() {
  gone "$RIG/network" >/dev/null || return 0
  unshare -n -p -f true || cannot "no namespaces"
  mkdir -p "$RIG"/{network,shared,nodes}
  setsid -f unshare -n -p -f bash "$self" inside_network </dev/null >"$RIG/network/log" 2>&1
  await 30 pid_of "$RIG/network"
  [ -e "$RIG/hosts" ] || do_endpoint 10.0.0.1
}

do_inside_network() {
  [ $$ = 1 ] || die "only for the rig itself"
  ip link set lo up
  # Without an address of its own it takes that of a new port, and the machines lose the store.
  ip link add rig-switch address 02:00:00:00:00:fe up type bridge
  ip address add $gateway/24 dev rig-switch
  note_pid "$RIG/network"
  exec sleep inf
}

do_endpoint() { # The names that kubeadm and containerd ask by default lead to the machine itself.
  printf '%s\n' "127.0.0.1 localhost dl.k8s.io registry.k8s.io registry-1.docker.io" "$1 api.rig.test" >"$RIG/hosts"
}

do_store() {
  [ -x "$PEERS/versitygw" ] || cannot "no $PEERS/versitygw"
  start_network
  mkdir -p "$RIG/store/backups"
  in_network setsid -f env -i "$PEERS/versitygw" --quiet --access rig --secret rig-secret --port $gateway:9000 \
    posix "$RIG/store" </dev/null >"$RIG/network/store.log" 2>&1
  printf '%s\n' AWS_ACCESS_KEY_ID=rig AWS_SECRET_ACCESS_KEY=rig-secret AWS_REGION=us-east-1 \
    AWS_ENDPOINT_URL=http://$gateway:9000 AWS_ALLOW_HTTP=true AWS_EC2_METADATA_DISABLED=true |
    (umask 077; cat >"$RIG/shared/agent.env")
  await 30 in_network bash -c ": </dev/tcp/$gateway/9000"
}

# Machines

install_machine() ( # root address
  mkdir -p "$1"; cd "$1"
  mkdir -p dev proc sys run root shared usr opt/rig .local/bin .sysctl var/{lib/kubelet,log} \
    etc/{containerd,cni/net.d,default,kubernetes/manifests,ssl/certs,systemd/system}
  install -d -m 1777 tmp var/tmp
  ln -s usr/{bin,sbin,lib,lib64} .
  ln -s ../run var/run
  ln -s /opt/rig/bin/holdfast .local/bin/
  cp -a /etc/{alternatives,ld.so.cache} etc/
  cp /etc/os-release etc/
  cp /etc/ssl/certs/ca-certificates.crt etc/ssl/certs/
  touch etc/hosts
  echo root:x:0:0::/root:/bin/bash >etc/passwd
  echo root:x:0: >etc/group
  echo 'hosts: files' >etc/nsswitch.conf
  echo 'nameserver 127.0.0.1' >etc/resolv.conf
  tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
  cat >etc/containerd/config.toml <<END
version = 2
disabled_plugins = [$(printf '"io.containerd.snapshotter.v1.%s", ' aufs btrfs devmapper zfs)]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$(<"$RIG_TOOLS/pause")"
# Test pods get no better OOM priority than the host's other processes.
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/opt/rig/cni"
END
  cat >etc/cni/net.d/10-rig.conflist <<END
{"cniVersion": "0.4.0", "name": "rig", "plugins": [{"type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.244.${2##*.}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >.local/bin/systemctl <<'END'
#!/bin/bash
echo "$*" >>/var/log/systemctl.log
unit=${*: -1}; unit=${unit%.service}
link=/etc/systemd/system/multi-user.target.wants/$unit.service
stop() {
  rm -f "/run/$unit.wanted"
  until flock -n "/run/$unit.lock" true; do kill "$(<"/run/$unit.pid")" 2>/dev/null; sleep 0.2; done
}
start() {
  touch "/run/$unit.wanted"
  [ "$unit" != kubelet ] || return 0
  # The agent's unit is of the type notify.
  for _ in {1..300}; do (: </dev/tcp/127.0.0.1/9979) 2>/dev/null && return; sleep 0.1; done
  echo "Job for $unit.service failed." >&2; exit 1
}
[ "$1" != daemon-reload ] || exit 0
[[ $unit = kubelet || $unit = holdfast-agent && -e /etc/systemd/system/$unit.service ]] ||
  { echo "Unit $unit.service not loaded." >&2; exit 5; }
case $1 in
  is-enabled | status) ;;
  is-active) if [ -e "/run/$unit.wanted" ]; then echo active; else echo inactive; exit 3; fi ;;
  enable) mkdir -p "${link%/*}"; ln -sf "../$unit.service" "$link"; [ "$2" != --now ] || start ;;
  disable) rm -f "$link"; [ "$2" != --now ] || stop ;;
  start) start ;;
  stop) stop ;;
  restart) stop; start ;;
  *) echo "Unknown command verb $1." >&2; exit 1 ;;
esac
END
  cat >.local/bin/rig-init <<'END'
#!/bin/bash
# Process 1. Like the packaged units, it starts kubelet and the agent again whenever they end.
keep() { # unit script
  while sleep 0.2; do
    [ -e "/run/$1.wanted" ] || continue
    flock -o "/run/$1.lock" bash -c "echo \$\$ >/run/$1.pid; [ -e /run/$1.wanted ] || exit; $2" || sleep 1
  done >>"/var/log/$1.log" 2>&1
}
containerd >>/var/log/containerd.log 2>&1 &
touch /run/kubelet.wanted
[ ! -e /etc/systemd/system/multi-user.target.wants/holdfast-agent.service ] || touch /run/holdfast-agent.wanted
keep holdfast-agent 'exec setpriv --bounding-set=-all holdfast agent' &
keep kubelet '
  [ -e /var/lib/kubelet/config.yaml ] || exit
  for file in /var/lib/kubelet/kubeadm-flags.env /etc/default/kubelet; do [ ! -e $file ] || . $file; done
  exec kubelet --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf \
    --bootstrap-kubeconfig /etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS'
END
  chmod +x .local/bin/{systemctl,rig-init}
)

do_inside_machine() { # name
  [ $$ = 1 ] || die "only for the rig itself"
  local directory=$RIG/nodes/$1 item _ hierarchy controllers
  note_pid "$directory"
  hostname "$1"
  ip link set lo up
  await 60 ip link set eth0 up
  ip address add "$(<"$directory/address")/24" dev eth0
  ip route add default via $gateway # kubeadm and kubelet find their address by it
  echo 1 >/proc/sys/net/ipv4/ip_forward # of this namespace

  mount --bind "$directory/root" "$directory/root"
  cd "$directory/root"
  mount -o bind,ro /usr usr
  mount --bind .local usr/local
  mount -t tmpfs -o mode=755 tmpfs usr/libexec # kubelet makes a directory there
  mount -o bind,ro "$RIG_TOOLS" opt/rig
  mount --bind "$RIG/shared" shared
  mount --bind "$RIG/hosts" etc/hosts
  mount -t tmpfs -o mode=755 tmpfs run
  mount -t tmpfs -o mode=755 tmpfs dev
  cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} dev/
  mkdir dev/{shm,pts}
  mount -t devpts -o newinstance devpts dev/pts
  ln -s pts/ptmx dev/
  touch dev/kmsg

  mount -t proc proc proc
  mount -o bind,ro proc/sys proc/sys
  mount --bind /proc/sys/net proc/sys/net
  # kubelet sets these for the whole kernel. It gets plain files instead.
  for item in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
    cat "/proc/sys/$item" >".sysctl/${item##*/}"
    mount --bind ".sysctl/${item##*/}" "proc/sys/$item"
  done
  mount -t sysfs -o ro sysfs sys
  mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
  while read -r item hierarchy controllers; do
    mkdir "sys/fs/cgroup/$hierarchy"
    mount --bind "$item" "sys/fs/cgroup/$hierarchy"
  done <"$directory/cgroups"

  mkdir -p .host
  pivot_root . .host
  umount -l /.host
  mount --make-rshared /
  touch "/run/rig-machine-$1"
  exec "${node_env[@]}" rig-init
}

do_boot() {
  local name=$1 directory=$RIG/nodes/$1 file
  check_name "$name"
  [ "$(id -u)" = 0 ] || cannot "not root"
  [ -d /sys/fs/cgroup/memory ] || cannot "no cgroup v1"
  [ -e "$RIG_TOOLS/has-$kubernetes" ] || die "run \`rig.sh tools\` first"
  gone "$directory" >/dev/null || die "$name is running"
  start_network
  if [ $# -gt 1 ]; then
    [ ! -e "$directory" ] || die "$name exists"
    install_machine "$directory/root" "$2"
    echo "$2" >"$directory/address"
  fi
  [ -e "$directory/address" ] || die "a new machine needs an address"
  remove_cgroups "$directory"
  make_cgroups "$directory"
  (enter_cgroups "$directory"
   setsid -f unshare -m -n -u -i -p -C -f bash "$self" inside_machine "$name" </dev/null >"$directory/log" 2>&1)
  await 30 pid_of "$directory"
  # The same address has the same MAC, so that the others find a replaced machine at once.
  nsenter -t "$(pid_of "$RIG/network")" -n ip link add name "to-$name" up master rig-switch type veth peer name eth0 \
    address "$(printf 02:00:00:00:00:%02x "$(cut -d. -f4 "$directory/address")")" netns "$(pid_of "$directory")"
  await 90 do_on "$name" ctr version
  [ $# -gt 1 ] || return 0
  for file in "$RIG_TOOLS"/images/*.tar; do
    [[ $name != w* || $file = */pause.tar ]] || continue
    do_on "$name" ctr -n k8s.io images import "/opt/rig/images/${file##*/}" >/dev/null
  done
}

do_on() (
  local name=$1 pid; shift
  pid=$(pid_of "$RIG/nodes/$name") && [ -e "/proc/$pid/root/run/rig-machine-$name" ] || die "$name is not running"
  enter_cgroups "$RIG/nodes/$name"
  exec nsenter -t "$pid" -m -n -u -i -p -C env -C /root "${node_env[@]}" "${@:-bash}"
)

do_halt() {
  local name
  for name; do
    check_name "$name"
    in_network ip link delete "to-$name" 2>/dev/null || true
    end_processes "$RIG/nodes/$name"
    remove_cgroups "$RIG/nodes/$name"
  done
}

do_destroy() {
  local name
  do_halt "$@"
  for name; do rm -rf --one-file-system "$RIG/nodes/$name"; done
}

do_down() {
  local directory
  [ -d "$RIG/network" ] || return 0
  for directory in "$RIG"/nodes/*; do [ ! -d "$directory" ] || do_destroy "${directory##*/}"; done
  end_processes "$RIG/network"
  rm -rf "$RIG"/{network,nodes,shared,store,hosts}
  rmdir --ignore-fail-on-non-empty "$RIG"
}

# Clusters

do_init() {
  local root=$RIG/nodes/$1/root
  mkdir -p "$root/etc/kubernetes/enc"
  cat >"$root/etc/kubernetes/enc/enc.yaml" <<END
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - aescbc: {keys: [{name: key1, secret: "$(head -c 32 /dev/urandom | base64)"}]}
END
  cat >"$root/root/kubeadm.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $(<"$root/../address")}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v$kubernetes
imageRepository: $registry
controlPlaneEndpoint: "${ENDPOINT-api.rig.test:6443}"
dns: {disabled: true}
proxy: {disabled: true}
apiServer:
  extraArgs: [{name: encryption-provider-config, value: /etc/kubernetes/enc/enc.yaml}]
  extraVolumes: [{name: enc, hostPath: /etc/kubernetes/enc, mountPath: /etc/kubernetes/enc, readOnly: true}]
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failSwapOn: false
makeIPTablesUtilChains: false
oomScoreAdj: $(</proc/self/oom_score_adj)
maxOpenFiles: $(ulimit -Hn)
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%, nodefs.inodesFree: 0%, imagefs.available: 0%}
END
  do_on "$1" kubeadm init --config /root/kubeadm.yaml
}

do_join() { # name via
  local flags=() line
  if [[ $1 != w* ]]; then
    cp -a "$RIG/nodes/$2/root/etc/kubernetes/enc" "$RIG/nodes/$1/root/etc/kubernetes/"
    flags=(--certificate-key "$(do_on "$2" kubeadm init phase upload-certs --upload-certs | tail -n 1)")
  fi
  line=$(do_on "$2" kubeadm token create --print-join-command "${flags[@]}")
  do_on "$1" bash -c "$line"
}

do_cluster() {
  local name number=0
  for name; do
    do_boot "$name" "10.0.0.$((++number))"
    if [ "$name" = "$1" ]; then do_init "$name"; else do_join "$name" "$1"; fi
  done
}

declare -F "do_${1:-}" >/dev/null || { sed -n '2,/^set /s/^# \?//p' "$self"; exit 2; }
"do_$1" "${@:2}"; exit
