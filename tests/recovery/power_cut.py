"""A power cut breaks the database of the only node, which has no backup."""

import struct

from checks import Kubernetes
from machines import FOLDER, begin, eventually, expect, expect_in, on, rig

NODE = "node1"
PAGE = 4096
PODS = "kubectl get pods -A -o name"


def lose_root_page():
    with open(FOLDER / f"nodes/{NODE}/root/var/lib/etcd/member/snap/db", "r+b") as db:
        metas = db.read(2 * PAGE)
        root = max((struct.unpack_from("<5Q", metas, at) for at in (32, PAGE + 32)), key=lambda words: words[4])[0]
        db.seek(root * PAGE)
        db.write(bytes(PAGE))


def power_cut():
    begin({NODE: "10.0.0.1"})
    rig("init", NODE)
    cluster = Kubernetes(NODE)
    eventually(lambda: on(NODE, "kubectl run waiting --image absent"))
    on(NODE, "kubectl create secret generic last --from-literal value=last")
    cluster.secrets.append("last")
    pods = on(NODE, PODS).split()
    rig("halt", NODE)
    lose_root_page()
    rig("boot", NODE)
    eventually(lambda: on(NODE, "grep -r panic /var/log/pods/kube-system_etcd*"))

    on(NODE, "holdfast recover --stop --yes")
    expect_in(on(NODE, "holdfast salvage /var/lib/etcd --to rescued.db"), "root page", "EXACT")
    on(NODE, "holdfast recover --file rescued.db --yes")
    expect(set(pods) <= set(on(NODE, PODS).split()), f"pods of {pods} are missing")
    cluster.expect_secrets()
    rig("reboot", NODE)
    cluster.expect_working()
