"""`kubeadm upgrade apply` takes one node from 1.33 to 1.34, and its etcd from 3.5 to 3.6. Files and data go back."""

import json

from checks import Kubernetes, expect_working_after_reboot, note_moment, set_up, wait_until_file_stored
from machines import begin, eventually, expect, expect_in, files, on, recover, refuses, rig

NODE = "node1"
OLD, NEW = "1.33.4", "1.34.3"
ETCD = {OLD: "3.5", NEW: "3.6"}


def create():
    for version in (OLD, NEW):
        rig("tools", kubernetes=version)
    begin({NODE: "10.0.0.1"}, kubernetes=OLD)
    rig("init", NODE, kubernetes=OLD)
    eventually(lambda: expect_version(OLD))
    return Kubernetes(NODE)


def expect_version(version):
    server = json.loads(on(NODE, "kubectl get --raw /version"))["gitVersion"]
    kubelet = on(NODE, f"kubectl get node {NODE} -o jsonpath={{.status.nodeInfo.kubeletVersion}}")
    etcd = json.loads(on(NODE, "ctl endpoint status -w json"))[0]["Status"]["version"]
    expect(version in server and version in kubelet and etcd.startswith(ETCD[version]),
           f"not {version}: API server {server}, kubelet {kubelet}, etcd {etcd}")


def upgrade():
    rig("images", NODE, NEW)
    rig("programs", NODE, NEW)
    on(NODE, f"kubectl wait --for condition=Ready node/{NODE} --timeout 180s")
    # The rig has no CoreDNS, and its pause does not know the `-v` of kubeadm's Job.
    on(NODE, f"kubeadm upgrade apply v{NEW} --yes --ignore-preflight-errors CoreDNSUnsupportedPlugins,CoreDNSMigration,CreateJob")
    on(NODE, "systemctl restart kubelet")
    eventually(lambda: expect_version(NEW))
    for path in on(NODE, "ls /etc/kubernetes/manifests/*.yaml").split():
        wait_until_file_stored(NODE, path)


def upgrade_taken_back():
    cluster = create()
    set_up([NODE])
    cluster.write()
    moment = note_moment()
    upgrade()
    cluster.write()
    later = cluster.secrets.pop()

    # etcd 3.5 would not start on the data of 3.6.
    before = files(NODE), on(NODE, "pgrep -x 'etcd|kubelet'")
    expect_in(on(NODE, f"holdfast files restore --time {moment} --yes 2>&1", codes=(1,)), "etcd", *ETCD.values())
    back = f"--time {moment} --files-at {moment}"
    refuses(NODE, "kubelet", back, vault="")
    expect((files(NODE), on(NODE, "pgrep -x 'etcd|kubelet'")) == before, "a refusal has changed the node")

    rig("programs", NODE, OLD)
    report = recover(NODE, back, 3, vault="")
    expect(report["plan"]["way"] == "restore" and report["changed"], report)
    (pending,) = report["outcome"]["pending"]
    expect_in(pending, "must be downgraded")
    eventually(lambda: expect_version(OLD))
    expect(not on(NODE, f"kubectl get secret {later} --ignore-not-found"), "the data has not gone back")
    expect_working_after_reboot(cluster, [NODE])
    expect_version(OLD)
