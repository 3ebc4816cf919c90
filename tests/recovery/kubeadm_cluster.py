"""Three control-plane nodes and a worker on rig.sh, with Holdfast set up, and what must hold after each recovery."""

import concurrent.futures
import json
import os
import pathlib
import subprocess
import time

RIG = pathlib.Path(__file__).with_name("rig.sh")
HELM = pathlib.Path(os.environ.get("PEERS", "~/.cache/holdfast/peers"), "helm").expanduser()
NODES = ("cp1", "cp2", "cp3")
VAULT = "--from s3://backups/prod --keys /shared/sheet.yaml --credentials /shared/agent.env"
SETUP = "holdfast setup s3://backups/prod --credentials /shared/agent.env"
SHELL = """set -euo pipefail
export KUBECONFIG=/etc/kubernetes/admin.conf
pki=/etc/kubernetes/pki/etcd
ctl() { etcdctl --cacert $pki/ca.crt --cert $pki/healthcheck-client.crt --key $pki/healthcheck-client.key "$@"; }
"""
# A hand-made edit, which kubeadm would not make again.
EDIT = "--event-ttl=77m"
API_SERVER = "/etc/kubernetes/manifests/kube-apiserver.yaml"


class Failed(Exception):
    """What was expected, and what was seen."""


def expect(condition, text):
    if not condition:
        raise Failed(text)


def rig(*words, script=None, codes=(0,)):
    done = subprocess.run([RIG, *words], input=script or "", capture_output=True, text=True, timeout=1200, check=False)
    if done.returncode == 77 and script is None:
        print(done.stderr, end="")
        raise SystemExit(77)
    said = (script or "").removeprefix(SHELL)
    expect(done.returncode in codes, f"{' '.join(words)} {said}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done


def on(node, script, codes=(0,)):
    return rig("on", node, script=SHELL + script, codes=codes).stdout.strip()


def each(function, items):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return list(pool.map(function, items))


def eventually(check, seconds=180):
    end = time.monotonic() + seconds
    while True:
        try:
            return check()
        except Failed:
            if time.monotonic() > end:
                raise
            time.sleep(0.5)


def recover(node, flags="", code=0, vault=VAULT):
    """The command's JSON document."""
    done = rig("on", node, script=f"holdfast recover {vault} --yes -o json {flags}", codes=(code,))
    if os.environ.get("VERBOSE"):
        print(f"--- {node}: {flags}\n{done.stderr}", flush=True)
    return json.loads(done.stdout)


def replace(addresses):
    """New machines in the place of these nodes, by name."""
    rig("destroy", *addresses)
    each(lambda node: rig("boot", node, addresses[node]), addresses)


def address(node):
    return on(node, "ip -4 -br address show eth0").split()[2].split("/")[0]


def worker_processes():
    return on("w1", "ps -C sleep -o pid,lstart,args | grep inf")


def files(node):
    """Changes with any file that a recovery could write, and with the identity of the data directory."""
    return on(node, """find /etc /var/lib/holdfast-recover /var/lib/kubelet/*.{yaml,env} -type f -exec sha256sum {} + \
        2>/dev/null | sort || true; stat -c %i /var/lib/etcd/member 2>/dev/null || true""")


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
        members = json.loads(on("cp1", "ctl member list -w json"))["members"]
        expect(sorted(it["name"] for it in members if not it.get("isLearner")) == list(NODES) and len(members) == 3, members)
        eventually(equal_hashes)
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


def equal_hashes():
    revision = json.loads(on("cp1", "ctl endpoint status -w json"))[0]["Status"]["header"]["revision"]
    answers = json.loads(on("cp1", f"ctl endpoint hashkv --cluster --rev {revision} -w json"))
    expect(len(answers) == 3 and len({it["HashKV"]["hash"] for it in answers}) == 1, answers)


def protected():
    status = json.loads(on("cp2", "holdfast status -o json"))["control_plane"]
    expect(status["recoverable"] and status["nodes"] == list(NODES), status)
    for node in NODES:
        on(node, "systemctl is-active holdfast-agent")
