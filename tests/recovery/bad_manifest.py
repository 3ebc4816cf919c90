"""A mistyped flag stops the only API server. The files go back in time, and the data stays."""

import time

from checks import Kubernetes, expect_working_after_reboot, note_moment, set_up, wait_until_file_stored
from machines import API_SERVER, begin, eventually, expect, expect_in, on, rig

NODE = "node1"
TYPO = "--audit-log-maxages=30"


def create():
    begin({NODE: "10.0.0.1"})
    rig("init", NODE)
    return Kubernetes(NODE)


def mistype():
    on(NODE, f"sed -i '/- kube-apiserver$/a\\    - {TYPO}' {API_SERVER}")
    eventually(lambda: on(NODE, "grep -r 'unknown flag' /var/log/pods"))
    wait_until_broken()
    wait_until_file_stored(NODE, API_SERVER)


def wait_until_broken():
    on(NODE, f"grep -e {TYPO} {API_SERVER}")
    eventually(lambda: on(NODE, "kubectl get --raw /readyz --request-timeout 5s", codes=(1,)))


def bad_manifest():
    cluster = create()
    set_up([NODE])
    cluster.write()
    manifest, moment = on(NODE, f"cat {API_SERVER}"), note_moment()
    cluster.write()
    mistype()
    expect_in(on(NODE, f"holdfast files diff --time {moment}"), API_SERVER, TYPO)

    began = time.monotonic()
    expect_in(on(NODE, "holdfast recover --yes 2>&1", codes=(1,)), "unknown flag")
    print(f"  `recover` named the flag after {time.monotonic() - began:.0f} s")

    def restore():
        on(NODE, f"holdfast files restore --time {moment} --yes")
        expect(on(NODE, f"cat {API_SERVER}") == manifest, "the manifest is not the old one")
        # At once: the command has waited for the node.
        cluster.expect_secrets()

    restore()
    on(NODE, "holdfast undo --yes")
    wait_until_broken()
    restore()
    expect_working_after_reboot(cluster, [NODE])
