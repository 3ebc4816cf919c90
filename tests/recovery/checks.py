"""What the scenarios with a cluster of their own put into it, and what must hold at their end."""

import json
import time

from machines import SETUP, address, each, eventually, expect, on, rig


def set_up(nodes):
    on(nodes[0], f"{SETUP} --sheet /shared/sheet.yaml")
    for node in nodes[1:]:
        on(node, f"{SETUP} --keys /shared/sheet.yaml")
    wait_until_protected(nodes)


def wait_until_protected(nodes):
    def check(node):
        on(node, "systemctl is-active holdfast-agent")
        status = json.loads(on(node, "holdfast status -o json"))["control_plane"]
        expect(status["recoverable"] and len(status["nodes"]) == len(nodes), status)

    for node in nodes:
        eventually(lambda node=node: check(node))


def wait_until_stored(node, key):
    eventually(lambda: on(node, f"holdfast get {key} >/dev/null"))


def wait_until_file_stored(node, path):
    digest = on(node, f"sha256sum <{path}").split()[0]
    eventually(lambda: on(node, f"holdfast files ls --node {node} -o json | grep {digest}"))


def note_moment():
    """A time for `--time`. That counts whole seconds, so nothing may happen in the one that is chosen."""
    second = int(time.time()) + 1
    time.sleep(second + 1 - time.time())
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(second))


def describe(node, paths):
    """Owner, mode and content of these paths, and where the links lead."""
    return set(on(node, f"find {paths} -maxdepth 0 -printf '%p %M %u:%g %l\\n' -type f -exec sha256sum {{}} +").splitlines())


def expect_back(node, paths, before):
    now = describe(node, paths)
    expect(before <= now, f"{node} had {sorted(before - now)}, and has {sorted(now - before)}")


def expect_members(node, etcdctl, names):
    """These members vote, no others exist, and all have the same data."""
    members = json.loads(on(node, f"{etcdctl} member list -w json"))["members"]
    expect(sorted(member.get("name", "") for member in members) == sorted(names), members)
    expect(not any(member.get("isLearner") for member in members), members)
    on(node, f"{etcdctl} endpoint health --cluster")
    revision = json.loads(on(node, f"{etcdctl} endpoint status -w json"))[0]["Status"]["header"]["revision"]
    # Old versions refuse the number of a compacted revision, which that of an idle restored cluster is.
    hashkv = f"{etcdctl} endpoint hashkv --cluster -w json"
    answers = json.loads(on(node, f"{hashkv} --rev {revision} || {hashkv}").splitlines()[-1])
    expect(len({answer["HashKV"]["hash"] for answer in answers}) == 1, answers)


class Kubernetes:
    """A cluster, by the nodes that have an API server, and the Secrets that must survive."""

    def __init__(self, *nodes):
        self.nodes, self.secrets = nodes, []

    def write(self):
        """Creates a Secret, and waits until the vault has it."""
        name = f"mark-{time.time_ns()}"
        eventually(lambda: on(self.nodes[0], f"""
            kubectl create secret generic {name} --from-literal value={name} --dry-run=client -o yaml | kubectl apply -f -"""))
        self.secrets.append(name)
        wait_until_stored(self.nodes[0], f"/registry/secrets/default/{name}")

    def expect_secrets(self):
        for node in self.nodes:
            kubectl = f"kubectl --server https://{address(node)}:6443 --request-timeout 20s"
            on(node, f"{kubectl} get --raw /readyz")
            for name in self.secrets:
                value = on(node, f"{kubectl} get secret {name} -o jsonpath={{.data.value}} | base64 -d")
                expect(value == name, f"{node} reads the Secret {name} as {value!r}")

    def expect_working(self):
        eventually(self.expect_secrets)
        names = on(self.nodes[0], "kubectl get nodes -o jsonpath={.items[*].metadata.name}").split()
        expect(names == sorted(self.nodes), f"the Nodes are {names}")
        each(run_job, self.nodes)


def run_job(node):
    """Needs the controller manager, the scheduler and this node's kubelet."""
    name = f"{node}-{time.time_ns()}"
    pod = {"containers": [{"name": "job", "image": on(node, "cat /opt/rig/pause"), "command": ["sh", "-c", ":"]}],
           "restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": node},
           "tolerations": [{"key": "node-role.kubernetes.io/control-plane"}]}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": {"spec": pod}}}
    eventually(lambda: on(node, f"kubectl apply -f - <<<'{json.dumps(job)}'"))
    on(node, f"kubectl wait --for condition=Complete job/{name} --timeout 180s")


def expect_working_after_reboot(cluster, nodes):
    """Cluster and backups need nothing that was only started, or only written to /run."""
    each(lambda node: rig("reboot", node), nodes)
    cluster.expect_working()
    cluster.write()
    wait_until_protected(nodes)
