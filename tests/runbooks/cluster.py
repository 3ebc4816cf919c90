"""A cluster as the runbooks describe it: cp1, cp2 and cp3 with etcd behind TLS, and a vault in a bucket."""

import pathlib
import re
import subprocess

from machines import Machine

HERE = pathlib.Path(__file__).parent
REPOSITORY = HERE.parent.parent
PKI = "/etc/kubernetes/pki/etcd"
STORE = ("AWS_ACCESS_KEY_ID=AKIAHOLDFASTTEST\nAWS_SECRET_ACCESS_KEY=test-secret-of-a-runbook\n"
         "AWS_ENDPOINT_URL=http://10.0.0.9:7070\nAWS_REGION=us-east-1\nAWS_ALLOW_HTTP=true\n")
SEED = r"""for n in $(seq 50); do echo "put /registry/pods/default/p$n value-$n"; done > /root/puts
(echo; cat /root/puts; echo; echo) | holdfast ctl txn > /dev/null
holdfast ctl put /registry/secrets/default/s1 secret-1
printf 'k8s\0event-1' | holdfast ctl put /registry/events/default/e1"""
CLIENT = f"""export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 ETCDCTL_CACERT={PKI}/ca.crt
export ETCDCTL_CERT={PKI}/healthcheck-client.crt ETCDCTL_KEY={PKI}/healthcheck-client.key"""
ENCRYPTION = "/etc/kubernetes/enc/enc.yaml"
API_SERVER = f"""apiVersion: v1
kind: Pod
spec:
  containers:
  - command:
    - kube-apiserver
    - --encryption-provider-config={ENCRYPTION}
    name: kube-apiserver
"""
UNITS = "/usr/lib/systemd/system"
# The commands that ask get a terminal.
OPERATOR = 'holdfast() { case $1 in recover | reclaim | undo) terminal holdfast "$@" ;; *) command holdfast "$@" ;; esac; }'


def certificates(folder, expired):
    """An authority, and what it signed for each node; `expired` ones ended yesterday."""
    def openssl(*words):
        subprocess.run(["openssl", *words], cwd=folder, check=True, stdout=subprocess.DEVNULL,
                       stderr=subprocess.DEVNULL)

    if not (folder / "ca.crt").exists():
        openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3650", "-subj", "/CN=etcd-ca",
                "-keyout", "ca.key", "-out", "ca.crt")
        (folder / "ca.conf").write_text(
            "[ca]\ndefault_ca=a\n[a]\nnew_certs_dir=.\ndatabase=index\nserial=serial\ndefault_md=sha256\n"
            "policy=p\nunique_subject=no\ncopy_extensions=copy\n[p]\ncommonName=supplied\n")
        (folder / "index").write_text("")
        (folder / "serial").write_text("1000\n")
    names = "IP:127.0.0.1,DNS:localhost" + "".join(f",IP:10.0.0.{n}" for n in range(1, 6))
    for name in ("server", "peer", "healthcheck-client"):
        if not (folder / f"{name}.key").exists():
            openssl("req", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-keyout", f"{name}.key",
                    "-addext", f"subjectAltName={names}", "-addext", "extendedKeyUsage=serverAuth,clientAuth",
                    "-out", f"{name}.csr")
        dates = ["-startdate", "20250101000000Z", "-enddate", "20250201000000Z"] if expired else ["-days", "30"]
        openssl("ca", "-batch", "-config", "ca.conf", "-cert", "ca.crt", "-keyfile", "ca.key", *dates,
                "-in", f"{name}.csr", "-out", f"{name}.crt", "-notext")


class Site:
    """Three control-plane nodes of one kind, `kubeadm` or `systemd`, and a store. `folder` has their certificates."""

    def __init__(self, folder, kind, programs, nodes, quota=None, user="root"):
        self.folder, self.kind, self.user, self.made = folder, kind, user, 0
        self.tools = {"holdfast": programs["holdfast"], "etcd": programs["etcd"], "systemctl": HERE / "systemctl",
                      "terminal": HERE / "terminal.py"}
        self.hub = Machine("hub", {"versitygw": programs["versitygw"]})
        self.hub.succeed("mkdir -p /srv/s3/objects/backups /srv/s3/metadata")
        self.hub.succeed(
            "ROOT_ACCESS_KEY_ID=AKIAHOLDFASTTEST ROOT_SECRET_ACCESS_KEY=test-secret-of-a-runbook "
            "versitygw --port 10.0.0.9:7070 --quiet posix --sidecar /srv/s3/metadata /srv/s3/objects "
            "> /root/store.log 2>&1 &")
        self.nodes = {}
        for number in range(1, nodes + 1):
            node = self.new_machine(f"cp{number}")
            self.install_certificates(node)
            self.configure(node, number, nodes, quota)
        for node in self.nodes.values():
            node.succeed(f"systemctl enable --now {'etcd' if kind == 'systemd' else 'kubelet'}")
        self.first.succeed(f"(set -e; {CLIENT}; until holdfast ctl endpoint health; do sleep 0.2; done; {SEED})")

    @property
    def first(self):
        return self.nodes["cp1"]

    def new_machine(self, name):
        """Takes the place of the one with that name. It has the packages, and no file of the cluster."""
        if name in self.nodes:
            self.nodes[name].end()
        node = self.nodes[name] = Machine(name, self.tools, self.hub)
        node.succeed(OPERATOR)
        if self.kind == "kubeadm":
            node.put("/root/kubelet.py", (HERE / "kubelet.py").read_bytes(), 0o755)
            node.put(f"{UNITS}/kubelet.service", "[Service]\nExecStart=/root/kubelet.py\n")
            return node
        node.put(f"{UNITS}/etcd.service",
                 f"[Service]\nUser={self.user}\nEnvironmentFile=-/etc/default/etcd\nExecStart=/usr/local/bin/etcd\n", 0o644)
        if self.user != "root":
            # As with a package, the user has another number on each machine.
            self.made += 1
            number = 64100 + self.made
            node.succeed(f"sed -i /^{self.user}:/d /etc/passwd /etc/group; echo {self.user}:x:{number}: >> /etc/group\n"
                         f"echo {self.user}:x:{number}:{number}::/:/bin/false >> /etc/passwd; chown {self.user}: /var/lib/etcd")
        return node

    def install_certificates(self, node):
        for file in ("ca.crt", "ca.key", "server.crt", "server.key", "peer.crt", "peer.key",
                     "healthcheck-client.crt", "healthcheck-client.key"):
            node.put(f"{PKI}/{file}", (self.folder / file).read_bytes())
        node.succeed(f"chmod 755 /etc/kubernetes/pki {PKI}; chown {self.user}: {PKI}/*")

    def configure(self, node, number, nodes, quota):
        name, address = node.name, f"10.0.0.{number}"
        cluster = ",".join(f"cp{n}=https://10.0.0.{n}:2380" for n in range(1, nodes + 1))
        settings = {
            "advertise-client-urls": f"https://{address}:2379", "cert-file": f"{PKI}/server.crt",
            "client-cert-auth": "true", "data-dir": "/var/lib/etcd",
            "initial-advertise-peer-urls": f"https://{address}:2380", "initial-cluster": cluster,
            "key-file": f"{PKI}/server.key", "listen-client-urls": f"https://127.0.0.1:2379,https://{address}:2379",
            "listen-peer-urls": f"https://{address}:2380", "name": name, "peer-cert-file": f"{PKI}/peer.crt",
            "peer-client-cert-auth": "true", "peer-key-file": f"{PKI}/peer.key",
            "peer-trusted-ca-file": f"{PKI}/ca.crt", "trusted-ca-file": f"{PKI}/ca.crt", "unsafe-no-fsync": "true",
        }
        if quota:
            settings["quota-backend-bytes"] = str(quota)
        if self.kind == "systemd":
            text = "".join(f"ETCD_{key.upper().replace('-', '_')}={value}\n" for key, value in settings.items())
            node.put("/etc/default/etcd", text)
        else:
            flags = "".join(f"    - --{key}={value}\n" for key, value in settings.items())
            node.put("/etc/kubernetes/manifests/etcd.yaml",
                     f"apiVersion: v1\nkind: Pod\nspec:\n  containers:\n  - command:\n    - etcd\n{flags}"
                     "    image: registry.k8s.io/etcd:3.6\n    name: etcd\n")
            node.put("/etc/kubernetes/manifests/kube-apiserver.yaml", API_SERVER)
            node.put(ENCRYPTION, "the keys of the API server\n")
            node.put("/var/lib/kubelet/config.yaml", "kind: KubeletConfiguration\n")

    def configure_agent(self, node, stores_files):
        """As an operator does it without `holdfast setup`, from the samples."""
        node.put("/etc/systemd/system/holdfast-agent.service", (REPOSITORY / "systemd/holdfast-agent.service").read_bytes())
        node.put("/etc/holdfast/agent.env", STORE)
        # An agent that starts would drill at once, which takes time from the other machines.
        agent = re.sub(r"(?m)^(controlPlane|drill):.*\n(?: .*\n)*", "", (REPOSITORY / "etc/agent.yaml").read_text())
        agent += "drill: false\n" + "controlPlane: {}\n" * stores_files
        address = next(line for line in agent.splitlines() if line.startswith("  url: "))
        node.put("/etc/holdfast/agent.yaml", agent.replace(address, "  url: s3://backups/prod"))
        keys = (REPOSITORY / "etc/encryption.yaml").read_text()
        keys = keys.replace("ZXhhbXBsZS1rZXktcmVwbGFjZS1pdC1iZWZvcmUtdXM=", "aGVyZSBhcmUgdGhpcnR5LXR3byBieXRlcywgY291bnQ=")
        node.put("/etc/holdfast/encryption.yaml", keys)

    def back_up(self, *init, stores_files=False):
        """Makes the vault and a first snapshot; what `vault init` printed."""
        for node in self.nodes.values():
            self.configure_agent(node, stores_files)
        self.keys = self.first.succeed("cat /etc/holdfast/encryption.yaml") + "\n"
        load = "set -a; . /etc/holdfast/agent.env; set +a"
        said = self.first.succeed(f"(set -e; {load}; holdfast vault init --name prod {' '.join(init)}; holdfast agent --once)")
        fingerprint = re.search(r"(?m)^ +fingerprint +(\S+)", said)[1]
        self.sheet = f"# Vault s3://backups/prod\n# Fingerprint {fingerprint}\n{self.keys}"
        return said

    def set_up(self):
        """Runs `holdfast setup` on each node, as the recovery sheet of the first one says."""
        self.first.put("/root/agent.env", STORE)
        self.first.put("/root/expiring.env", f"{STORE}\nAWS_SESSION_TOKEN=short-lived\n")
        self.first.succeed("holdfast setup s3://backups/prod --credentials expiring.env >said 2>&1 && false || test $? = 1")
        self.first.succeed("grep 'WARNING.*will expire' said && test ! -e /etc/holdfast/encryption.yaml")
        self.first.succeed("holdfast setup s3://backups/prod --credentials agent.env")
        self.keys = self.sheet = self.first.succeed("cat holdfast-recovery.yaml") + "\n"
        further = re.search(r"(?m)^# +(holdfast setup .*)", self.keys)[1]
        for node in list(self.nodes.values())[1:]:
            node.put("/root/agent.env", STORE)
            node.put("/root/holdfast-recovery.yaml", self.keys)
            node.succeed(f"{further} --credentials agent.env")

    def bring_keys(self):
        """Gives each node what the operator has kept off the cluster."""
        for node in self.nodes.values():
            node.put("/root/keys.yaml", self.keys)
            node.put("/root/holdfast-recovery.yaml", self.sheet)
            node.put("/root/agent.env", STORE)

    def stop_etcd(self, *names):
        """Ends etcd without its manager, as a machine that is gone."""
        for node in self.nodes.values():
            node.succeed("touch /run/no-api-server")
        for name in names:
            self.nodes[name].run("pkill -9 -x etcd; while pgrep -x etcd; do sleep 0.05; done")

    def logs(self):
        """The last lines of each log."""
        return "\n".join(f"{name}: {node.run('tail -n 6 /root/*.log')[1]}" for name, node in self.nodes.items())

    def end(self):
        for machine in (*self.nodes.values(), self.hub):
            machine.end()
