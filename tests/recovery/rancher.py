"""Three servers of k3s or rke2 are lost, and the installer has started one on each new machine.

stand_in.py takes the place of both programs. systemd, etcd and kube-apiserver are real.
"""

import json
import pathlib
import shutil
import time

from checks import set_up, wait_until_protected, wait_until_stored
from machines import (FOLDER, PEERS, VAULT, begin, each, eventually, expect, expect_in, on, recover, recover_at_new_address,
                      refuses, replace, write_file)

ADDRESSES = {"e1": "10.0.0.1", "e2": "10.0.0.2", "e3": "10.0.0.3"}
NODES = tuple(ADDRESSES)
AGENT_TOKEN = "token-for-$agents"
KUBE_VIP = "spec: {containers: [{name: vip, image: kube-vip, env: [{name: address, value: 10.0.0.100}]}]}\n"


class Cluster:
    def __init__(self, name):
        self.name, self.secrets = name, []
        # rke2 is not in PATH if /usr/local is a mount point. Its pods outlive the unit.
        self.program, self.unit, self.unit_file, self.variables, self.kills = {
            "k3s": ("/usr/local/bin/k3s", "k3s", "/etc/systemd/system/k3s.service", "/etc/systemd/system/k3s.service.env",
                    "control-group"),
            "rke2": ("/opt/rke2/bin/rke2", "rke2-server", "/etc/systemd/system/rke2-server.service", "/etc/default/rke2-server",
                     "process"),
        }[name]
        self.folder = f"/var/lib/rancher/{name}"
        self.kubectl = f"/shared/programs/kubectl --kubeconfig /etc/rancher/{name}/{name}.yaml"

    def install(self, node, flags="", variables="", starts=True):
        """As the installer does."""
        on(node, f"install -D /shared/programs/stand_in.py {self.program}")
        write_file(node, self.variables, f"HTTPS_PROXY=http://127.0.0.1:3128\n{variables}")
        write_file(node, self.unit_file, f"""
            [Service]
            Type=notify
            EnvironmentFile=-{self.variables}
            KillMode={self.kills}
            TimeoutStartSec=0
            Restart=always
            RestartSec=5s
            ExecStart={self.program} server {flags}
            [Install]
            WantedBy=multi-user.target
            """)
        on(node, f"systemctl daemon-reload; systemctl enable {'--now' * starts} {self.unit}")

    def harden(self, node):
        on(node, """useradd -rU etcd; cd /proc/sys
            echo 1 >vm/overcommit_memory; echo 0 >vm/panic_on_oom; echo 10 >kernel/panic; echo 1 >kernel/panic_on_oops""")

    def create(self):
        begin(ADDRESSES)
        programs = FOLDER / "shared/programs"
        programs.mkdir(exist_ok=True)
        shutil.copy(pathlib.Path(__file__).with_name("stand_in.py"), programs)
        for name in ("etcd", "etcdctl", "etcdutl"):
            shutil.copy(PEERS / f"{name}-3.6", programs / name)
        on("e1", """cd /shared/programs; from=$(ls -d /opt/rig/kubernetes-1.34.*/); cp $from/kubectl .
            tar -xOf $from/kube-apiserver.tar layer.tar | tar -x --strip-components 3 ./usr/bin/kube-apiserver""")
        prefix, url = self.name.upper(), f"https://10.0.0.1:{9345 if self.name == 'rke2' else 6443}"
        for node in NODES:
            settings = f"node-ip: {ADDRESSES[node]}\netcd-s3: true\n" + "profile: cis\n" * (self.name == "rke2")
            write_file(node, f"/etc/rancher/{self.name}/config.yaml", settings + f"server: {url}\n" * (node == "e2"))
            write_file(node, f"{self.folder}/agent/pod-manifests/kube-vip.yaml", KUBE_VIP)
            self.harden(node)
            flags = {"e1": "--cluster-init", "e2": "", "e3": f"--server {url}"}[node]
            escaped = AGENT_TOKEN.replace("$", "\\$")
            self.install(node, flags, f'{prefix}_TOKEN=a-password\n{prefix}_AGENT_TOKEN="{escaped}"\n')
        set_up(NODES)
        self.first_snapshot = on("e1", "holdfast backup").split()[1].rstrip(":")

    def write(self):
        name = f"mark-{time.time_ns()}"
        on("e2", f"{self.kubectl} create secret generic {name} --from-literal value={name}")
        self.secrets.append(name)
        wait_until_stored("e2", f"/registry/secrets/default/{name}")

    def lose(self, addresses):
        replace(addresses)
        each(self.install, NODES)

    def expect_working(self):
        tls = f"{self.folder}/server/tls/etcd"
        members = on("e1", f"""/shared/programs/etcdctl --endpoints https://127.0.0.1:2379 --cacert {tls}/server-ca.crt \
            --cert {tls}/client.crt --key {tls}/client.key member list -w json""")
        names = [member["name"][:2] for member in json.loads(members)["members"] if not member.get("isLearner")]
        expect(sorted(names) == list(NODES), members)
        for node in NODES:
            for name in self.secrets:
                value = on(node, f"{self.kubectl} get secret {name} -o jsonpath={{.data.value}} | base64 -d")
                expect(value == name, f"{node} reads the Secret {name} as {value!r}")
            expect(on(node, f"cat {self.folder}/agent/pod-manifests/kube-vip.yaml") == KUBE_VIP.strip(), "no kube-vip")
            expect(not on(node, f"find {self.folder}/server -maxdepth 1 -name 'holdfast-*'"), f"{node} keeps a snapshot or secrets")
        self.write()

    def identity(self, node):
        return on(node, f"cd {self.folder}/server; cat token cred/passwd tls/server-ca.crt; stat -c %i db")


def kill(node, flags, condition):
    on(node, f""": >said; holdfast recover {VAULT} --yes --finish {flags} >said 2>&1 &
        until {condition}; do kill -0 $! || {{ cat said; exit 1; }}; sleep 0.05; done; kill -9 $!""")


def with_one_command(cluster):
    """e2 begins, whose configuration names a server to join, and all have other addresses."""
    refuses("e2", "works on this node", "--finish")
    new = {node: address.replace("0.0.0.", "0.0.0.1") for node, address in ADDRESSES.items()}
    cluster.lose(new)
    if cluster.name == "rke2":
        refuses("e2", "useradd", "--finish")
    each(cluster.harden, NODES)
    refuses("e3", "serves another cluster", f"--finish --join {new['e2']}")
    installed = cluster.identity("e2")
    # Printed steps, a reset that has failed, a killed one and a last run are one recovery.
    expect_in(str(recover("e2", code=3)["plan"]["warnings"]), "lacks the node's address 10.0.0.2")
    on("e2", "mv /shared/programs/etcdutl /shared/programs/away")
    # The name of the snapshot file is taken, as by an earlier run in the same second.
    server = f"{cluster.folder}/server"
    on("e2", f"for n in $(seq 0 120); do touch {server}/holdfast-$(date -ud +${{n}}sec +%Y%m%d-%H%M%S).db; done")
    expect_in(recover("e2", "--finish", 1)["error"], "--cluster-reset", "etcdutl")
    on("e2", f"find {server} -maxdepth 1 -name 'holdfast-*.db' -empty -delete")
    on("e2", "mv /shared/programs/away /shared/programs/etcdutl")
    kill("e2", "", f"test -e {cluster.folder}/server/db/reset-flag")
    eventually(lambda: on("e2", "test -z \"$(pgrep -f 'cluster-rese[t]')\""))
    expect(not recover_at_new_address("e2", "--finish")["ok"], "the new address is no remaining step")
    on("e2", "holdfast undo --yes")
    eventually(lambda: on("e2", f"systemctl is-active {cluster.unit}"))
    expect(cluster.identity("e2") == installed, "the installer's cluster is not back")
    has_started = f"grep -q 's  started' said && test ! -e {cluster.folder}/server/db/reset-flag"
    # A run for the newest state does not go on with an earlier one.
    kill("e2", f"--snapshot {cluster.first_snapshot}", has_started)
    on("e2", "holdfast recover --stop --yes")
    refuses("e2", "give --revision", "--finish")
    on("e2", "holdfast undo --yes")
    kill("e2", "", has_started)
    first = recover_at_new_address("e2", "--finish")
    expect("--cluster-reset" not in str(first["plan"]["steps"]), first)
    expect(first["outcome"]["remaining"] == ["e1", "e3"] and AGENT_TOKEN not in json.dumps(first), first)
    refuses("e1", "etcd still runs on e2", "--finish")
    for node in ("e1", "e3"):
        recover_at_new_address(node, vault=first["next_command"].removeprefix("holdfast recover"))
    return new


def with_printed_steps(cluster, addresses):
    cluster.lose(addresses)
    each(cluster.harden, NODES)
    # The installer's servers at the other members' addresses are no reason to refuse.
    recover("e3", "--finish --dry-run")
    for node in ("e3", "e1", "e2"):
        report = recover(node, "" if node == "e3" else f"--join {addresses['e3']}", 3, VAULT)
        expect(AGENT_TOKEN not in json.dumps(report) and "a-password" not in json.dumps(report), report)
        on(node, "{\n" + "\n".join(report["plan"]["steps"]) + "\n} </dev/null")


def lose_twice(name):
    cluster = Cluster(name)
    cluster.create()
    cluster.write()
    addresses = with_one_command(cluster)
    cluster.expect_working()
    eventually(lambda: [on(node, "holdfast backup") for node in NODES])
    wait_until_protected(NODES)
    with_printed_steps(cluster, addresses)
    cluster.expect_working()


def k3s():
    lose_twice("k3s")


def rke2():
    lose_twice("rke2")
