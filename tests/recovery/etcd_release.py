"""A cluster with DNS and local volumes, a release of the chart holdfast-etcd, and its client."""

import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import time
from collections.abc import Iterator

from machines import FOLDER, HELM, address, each, eventually, expect, expect_in, on, rig

ETC = pathlib.Path(__file__).parents[2] / "etc"
SHARED = FOLDER / "shared"
NODES = ("cp1", "w1", "w2")
VOLUMES_PER_NODE = 12
PATIENCE = 600


def run(script: str) -> str:
    return on("cp1", f"cd /shared; PATH+=:/shared\n{script}")


def show(script: str) -> str:
    """For what a user types: VERBOSE prints it with its output."""
    said = run(script)
    if os.environ.get("VERBOSE"):
        print(f"$ {script}\n{said}", flush=True)
    return said


def refused(script: str, words: str) -> None:
    expect_in(show(f"! {script} 2>&1"), words)


def add(*items: dict) -> None:
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    run(f"kubectl create -f - <<'END'\n{text}\nEND")


def volume(node: str, name: str, storage_class: str = "local") -> dict:
    """An empty volume that root owns. Once its claim is deleted, it is never bound again."""
    (FOLDER / f"nodes/{node}/root/volumes/{name}/lost+found").mkdir(0o700, parents=True)
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    spec = {
        "capacity": {"storage": "16Gi"},
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": storage_class,
        "local": {"path": f"/volumes/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    metadata = {"name": name}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


def create() -> None:
    rig("down")
    rig("cluster", *NODES)
    rig("store")
    rig("pod_network", "cp1")
    image = """ctr -n k8s.io images import /opt/rig/holdfast/image.tar
        name=$(ctr -n k8s.io images ls -q | grep /holdfast:)
        ctr -n k8s.io images tag $name ${name%:*}:next"""
    each(lambda node: on(node, image), NODES)
    shutil.copy(HELM, SHARED)
    shutil.copytree(ETC / "helm", SHARED / "etc/helm")
    shutil.copy(ETC / "encryption.yaml", SHARED)
    run("""sed -i "s|secret: .*|secret: $(head -c 32 /dev/urandom | base64)|" encryption.yaml
        kubectl taint node cp1 node-role.kubernetes.io/control-plane-
        kubectl wait node --all --for condition=Ready --timeout 180s
        kubectl create namespace shop
        kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context --current --namespace shop
        kubectl wait --for create configmap/kube-root-ca.crt --timeout 180s""")
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    add({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": default},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    })
    add(*(volume(node, f"{node}-{at}") for node in NODES for at in range(VOLUMES_PER_NODE)))


@contextlib.contextmanager
def cluster() -> Iterator[None]:
    """A new cluster. A failure prints the logs of its pods."""
    create()
    try:
        yield
    except Exception:
        print(run("""kubectl get pods,pvc -o wide
            kubectl logs -l app.kubernetes.io/name=holdfast-etcd --prefix --tail 25 || true"""))
        raise


def is_ready(pod: dict) -> bool:
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


@dataclasses.dataclass
class Release:
    """Its name contains `etcd`, so the StatefulSet has the same name."""

    name: str

    def install_line(self, flags: str = "") -> str:
        vault = f"config.vault.url=s3://backups/{self.name}"
        return f"helm install {self.name} etc/helm/holdfast-etcd --set {vault},image.repository=holdfast {flags}"

    def upgrade_line(self, flags: str) -> str:
        return f"helm upgrade {self.name} etc/helm/holdfast-etcd --reuse-values {flags}"

    def upgrade(self, flags: str, voters: int = 3) -> None:
        run(self.upgrade_line(flags))
        owner = f"statefulset {self.name}"
        if "rollout.guarded=true" in flags:
            owner = f"deployment {self.name}-rollout"
            # Without kube-proxy, no pod reaches the Service of the API server.
            api = f"KUBERNETES_SERVICE_HOST={address('cp1')} KUBERNETES_SERVICE_PORT=6443"
            run(f"kubectl set env {owner} {api}")
        run(f"kubectl rollout status {owner} --timeout {PATIENCE}s")
        self.await_voters(voters)

    def ctl(self, words: str, member: int = 0) -> str:
        return run(f"kubectl exec {self.name}-{member} -- holdfast ctl {words}")

    def pods(self) -> dict[int, dict]:
        labels = f"app.kubernetes.io/instance={self.name},app.kubernetes.io/component=member"
        found = json.loads(run(f"kubectl get pods -l {labels} -o json"))["items"]
        return {int(pod["metadata"]["name"].rsplit("-", 1)[1]): pod for pod in found}

    def host(self, member: int) -> str:
        return f"{self.name}-{member}.{self.name}-members.shop.svc.cluster.local"

    def await_voters(self, count: int) -> None:
        def check() -> None:
            ready = [is_ready(pod) for pod in self.pods().values()]
            expect(ready == [True] * count, f"ready: {ready}")
            members = json.loads(self.ctl("member list -w json"))["members"]
            expect([it.get("isLearner", False) for it in members] == [False] * count, members)

        eventually(check, PATIENCE)
        statuses = [pod["status"]["containerStatuses"][0] for pod in self.pods().values()]
        expect(not any(it["restartCount"] for it in statuses), f"a member has crashed: {statuses}")

    def await_backups(self) -> None:
        eventually(lambda: show(f"kubectl exec {self.name}-0 -- holdfast status"))

    def certificate(self, role: str) -> str:
        """Copies a Secret into a folder, and returns its flags for etcdctl or curl."""
        secret = f"{self.name}-{role}"
        run(f"""mkdir -p {secret}; for key in ca.crt tls.crt tls.key; do
            kubectl get secret {secret} -o "jsonpath={{.data.${{key/./\\\\.}}}}" |
              base64 -d >{secret}/$key; done""")
        return f"--cacert {secret}/ca.crt --cert {secret}/tls.crt --key {secret}/tls.key"


class Writer:
    """Upstream's etcdctl writes keys through DNS, and notes when each was acknowledged."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.lost: set[str] = set()
        endpoints = ",".join(f"https://{release.host(member)}:2379" for member in range(3))
        self.ctl = f"etcdctl --endpoints {endpoints} {release.certificate('client')}"
        (SHARED / "acknowledged").write_text("")
        (SHARED / "writer.sh").write_text(f"""while sleep 0.2; do
            key=/orders/$((++count))
            {self.ctl} --command-timeout 2s put $key paid && echo $key $EPOCHREALTIME >>acknowledged
            done""")
        run("systemd-run --unit writer --same-dir --setenv PATH bash writer.sh")

    def stop(self) -> None:
        run("systemctl stop writer")

    def acknowledged(self) -> dict[str, float]:
        lines = (SHARED / "acknowledged").read_text().split("\n")[:-1]
        return {key: float(at) for key, at in map(str.split, lines)}

    def times_since(self, moment: float) -> list[float]:
        return [at for at in self.acknowledged().values() if at >= moment]

    def await_writes(self, seconds: float = 0) -> None:
        """Until new writes have been acknowledged over this span."""
        began = time.time()

        def check() -> None:
            times = self.times_since(began)
            expect(times and times[-1] - times[0] >= seconds, "the client cannot write")

        eventually(check)

    def newly_lost(self) -> list[float]:
        """The times of the writes that went missing since the last call, alike on all members."""
        written = self.acknowledged()
        missing = [
            set(written) - set(self.release.ctl("get /orders/ --prefix --keys-only", at).split())
            for at in self.release.pods()
        ]
        expect(all(it == missing[0] for it in missing), f"the members differ: {missing}")
        new, self.lost = missing[0] - self.lost, missing[0]
        return sorted(written[key] for key in new)
