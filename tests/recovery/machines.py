"""Runs commands on the machines of rig.sh, and states what is expected of them."""

import concurrent.futures
import json
import os
import pathlib
import shlex
import subprocess
import textwrap
import time

RIG = pathlib.Path(__file__).with_name("rig.sh")
FOLDER = pathlib.Path(os.environ.get("RIG", "~/.cache/holdfast/rig")).expanduser()
PEERS = pathlib.Path(os.environ.get("PEERS") or os.environ.get("HOLDFAST_PEERS", "~/.cache/holdfast/peers")).expanduser()
HELM = PEERS / "helm"
VAULT = "--from s3://backups/prod --keys /shared/sheet.yaml --credentials /shared/agent.env"
SETUP = "holdfast setup s3://backups/prod --credentials /shared/agent.env"
SHELL = """set -euo pipefail
export KUBECONFIG=/etc/kubernetes/admin.conf
pki=/etc/kubernetes/pki/etcd
ctl() { etcdctl --cacert $pki/ca.crt --cert $pki/healthcheck-client.crt --key $pki/healthcheck-client.key "$@"; }
"""
API_SERVER = "/etc/kubernetes/manifests/kube-apiserver.yaml"


class Failed(Exception):
    """What was expected, and what was seen."""


def expect(condition, text):
    if not condition:
        raise Failed(text)


def expect_in(text, *parts):
    for part in parts:
        expect(part in text, f"no {part!r} in:\n{text}")


def rig(*words, script=None, codes=(0,), kubernetes=None):
    variables = {**os.environ, "KUBERNETES": kubernetes} if kubernetes else None
    done = subprocess.run([RIG, *words], input=script or "", env=variables, capture_output=True, text=True, timeout=1200,
                          check=False)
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


def recover_at_new_address(node, flags="", vault=VAULT):
    """Only the change of address may remain, and does so as long as the vault has the old one."""
    report = json.loads(rig("on", node, script=f"holdfast recover {vault} --yes -o json {flags}", codes=(0, 3)).stdout)
    remaining = {caveat["kind"] for caveat in report["caveats"] if caveat["weight"] != "note"}
    expect(remaining == (set() if report["ok"] else {"address_changed"}), report)
    return report


def recovers(node, way, flags="", vault=VAULT):
    report = recover(node, flags, vault=vault)
    expect(report["plan"]["way"] == way and report["changed"], report["plan"])
    return report


def refuses(node, words, flags="", vault=VAULT):
    before = files(node)
    report = recover(node, flags, 1, vault)
    expect(words in report["error"] and not report["changed"] and files(node) == before, report)


def begin(addresses, kubernetes=None):
    """An empty store, and only these new machines."""
    rig("down")
    rig("store")
    each(lambda node: rig("boot", node, addresses[node], kubernetes=kubernetes), addresses)


def replace(addresses):
    """New machines in the place of these nodes, by name."""
    rig("destroy", *addresses)
    each(lambda node: rig("boot", node, addresses[node]), addresses)


def address(node):
    return on(node, "ip -4 -br address show eth0").split()[2].split("/")[0]


def files(node):
    """Changes with any file that a recovery could write, and with the identity of the data directory."""
    return on(node, """find /etc /var/lib/holdfast-recover /var/lib/kubelet/*.{yaml,env} -type f -exec sha256sum {} + \
        2>/dev/null | sort || true; stat -c %i /var/lib/etcd/member 2>/dev/null || true""")


def write_file(node, path, text):
    on(node, f"install -D -m 644 <(printf %s {shlex.quote(textwrap.dedent(text).lstrip())}) {path}")


def as_yaml(fields):
    return "".join(f"{name}: {json.dumps(value)}\n" for name, value in fields.items())


def kubelet_configuration(**fields):
    """For a kubelet that kubeadm does not configure."""
    return rig("kubelet_settings").stdout + as_yaml({"cgroupDriver": "systemd", "staticPodPath": "/etc/kubernetes/manifests", **fields})


def configure_kubeadm(node, **fields):
    """Writes /root/kubeadm.yaml, with these fields in its ClusterConfiguration."""
    rig("configure", node)
    kind = "kind: ClusterConfiguration\n"
    others = on(node, f"grep -Ev '^({'|'.join(fields)}):' kubeadm.yaml")
    write_file(node, "kubeadm.yaml", others.replace(kind, kind + as_yaml(fields)) + "\n")
