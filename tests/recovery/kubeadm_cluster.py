"""Three control-plane nodes and a worker on rig.sh, with Holdfast set up, and what must hold after each recovery."""

import json
import time

from checks import expect_members
from machines import API_SERVER, SETUP, address, eventually, expect, files, on, rig

NODES = ("cp1", "cp2", "cp3")
# A hand-made edit, which kubeadm would not make again.
EDIT = "--event-ttl=77m"


def worker_processes():
    return on("w1", "ps -C sleep -o pid,lstart,args | grep inf")


def create():
    rig("down")
    rig("cluster", *NODES, "w1")
    rig("store")
    on("cp1", f"""
        for node in {' '.join(NODES)}; do kubectl label node $node rack=$node; done
        kubectl create secret generic password --from-literal=value=open-sesame
        kubectl create serviceaccount robot
        kubectl create token robot --duration 24h >/shared/token
        kubectl run stays --image "$(</opt/rig/pause)" --overrides '{{"spec": {{"nodeName": "w1"}}}}'
        kubectl wait --for condition=Ready pod/stays --timeout 120s""")
    on("cp2", f"sed -i '/- kube-apiserver$/a\\    - {EDIT}' {API_SERVER}")
    said = on("cp1", f"{SETUP} --sheet /shared/sheet.yaml")
    expect("PASSED" in said and "can be recovered from the vault alone" in said, said)
    key = on("cp1", "grep -o 'secret: .*' /shared/sheet.yaml").split()[1]
    expect(key not in said, "the key was printed")
    for node in NODES[1:]:
        on(node, f"{SETUP} --keys /shared/sheet.yaml")
    before = files("cp1")
    on("cp1", f"{SETUP} --sheet /shared/sheet.yaml")
    expect(files("cp1") == before, "a second setup has changed files")


class Marks:
    """What must survive."""

    def __init__(self):
        self.name = f"mark-{time.time_ns()}"
        eventually(lambda: on("cp1", f"kubectl create configmap {self.name} --dry-run=client -o yaml | kubectl apply -f -"))
        self.processes = worker_processes()

    def age(self):
        """The promise is about a write from ten seconds before the loss."""
        time.sleep(10)
        return self

    def check(self):
        eventually(lambda: expect_members("cp1", "ctl", NODES))
        for node in NODES:
            # Each node's own API server, through kubelet's choice of address.
            kubectl = f"kubectl --server https://{address(node)}:6443"
            on(node, f"{kubectl} get configmap {self.name}")
            secret = on(node, f"{kubectl} get secret password -o jsonpath={{.data.value}} | base64 -d")
            expect(secret == "open-sesame", secret)
            user = on(node, f"KUBECONFIG=/dev/null {kubectl} --certificate-authority /etc/kubernetes/pki/ca.crt "
                      "--token $(</shared/token) auth whoami")
            expect("default:robot" in user, user)
            on(node, f"{kubectl} get node -l rack={node},node-role.kubernetes.io/control-plane -o name | grep {node}")
        on("cp2", f"grep -e {EDIT} {API_SERVER}")
        # The worker obeys the recovered cluster, and has restarted nothing.
        eventually(lambda: on("cp1", f"""kubectl get pod {self.name} ||
            kubectl run {self.name} --image "$(</opt/rig/pause)" --overrides '{{"spec": {{"nodeName": "w1"}}}}'"""))
        on("cp1", f"""kubectl wait --for condition=Ready pod/{self.name} --timeout 120s
            kubectl delete pod {self.name} --grace-period 1""")
        eventually(lambda: expect(worker_processes() == self.processes, "the worker's pods were restarted"), 30)
        on("cp1", f"kubectl create configmap after-{self.name}")
        eventually(lambda: on("cp3", f"holdfast get /registry/configmaps/default/after-{self.name} >/dev/null"))
        eventually(protected)


def protected():
    status = json.loads(on("cp2", "holdfast status -o json"))["control_plane"]
    expect(status["recoverable"] and status["nodes"] == list(NODES), status)
    for node in NODES:
        on(node, "systemctl is-active holdfast-agent")
