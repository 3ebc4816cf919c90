"""Three members of Debian's own etcd 3.4 with TLS, without Kubernetes. All machines are lost."""

import time

import certificates
from checks import describe, expect_back, expect_members, expect_working_after_reboot, set_up, wait_until_stored
from machines import begin, each, eventually, expect, on, recovers, replace, write_file

ADDRESSES = {"e1": "10.0.0.1", "e2": "10.0.0.2", "e3": "10.0.0.3"}
NODES = tuple(ADDRESSES)
PKI = "/etc/etcd/pki"
LASTING_PATHS = f"{PKI} {PKI}/*"
ETCDCTL = f"etcdctl --endpoints https://127.0.0.1:2379 --cacert {PKI}/ca.pem --cert {PKI}/$HOSTNAME.pem --key {PKI}/$HOSTNAME-key.pem"


class Etcd:
    """The cluster, and the keys that must survive."""

    def __init__(self):
        self.keys = []

    def write(self):
        key = f"/mark-{time.time_ns()}"
        eventually(lambda: on("e1", f"{ETCDCTL} put {key} {key}"))
        self.keys.append(key)
        wait_until_stored("e1", key)

    def expect_working(self):
        eventually(lambda: expect_members("e1", ETCDCTL, NODES))
        for node in NODES:
            for key in self.keys:
                expect(on(node, f"{ETCDCTL} get {key} --print-value-only") == key, f"{node} lacks {key}")
            expect(on(node, "ps -C etcd -o user=,unit=").split() == ["etcd", "etcd.service"], f"{node} runs another etcd")
            expect(not on(node, "find /var/lib/etcd/default ! -user etcd"), f"{node} has data of another user")
            for client in ("http://127.0.0.1:2379/version", f"--cacert {PKI}/ca.pem https://127.0.0.1:2379/version"):
                expect("etcdserver" not in on(node, f"curl -s {client} || true"), f"{node} answers `curl {client}`")


def install_package(node):
    """The package starts an etcd of one member, without TLS."""
    on(node, "dpkg -i /opt/rig/debs/etcd-*.deb")
    eventually(lambda: on(node, "etcdctl endpoint health"))


def configure(node):
    address = ADDRESSES[node]
    # Some installers add a port without TLS for local clients.
    plain = ",http://127.0.0.1:2378" * (node == "e3")
    on(node, f"""systemctl stop etcd; rm -r /var/lib/etcd/default
        install -d -o etcd -g etcd -m 700 {PKI}
        install -o etcd -g etcd -m 600 /shared/issued/{{ca,{node},{node}-key}}.pem {PKI}""")
    # The member's name and its data directory stand in the package's unit.
    write_file(node, "/etc/default/etcd", f"""
        ETCD_LISTEN_CLIENT_URLS="https://{address}:2379,https://127.0.0.1:2379{plain}"
        ETCD_ADVERTISE_CLIENT_URLS="https://{address}:2379"
        ETCD_LISTEN_PEER_URLS="https://{address}:2380"
        ETCD_INITIAL_ADVERTISE_PEER_URLS="https://{address}:2380"
        ETCD_INITIAL_CLUSTER="{','.join(f'{name}=https://{ADDRESSES[name]}:2380' for name in NODES)}"
        ETCD_INITIAL_CLUSTER_STATE="new"
        ETCD_CLIENT_CERT_AUTH="true"
        ETCD_TRUSTED_CA_FILE="{PKI}/ca.pem"
        ETCD_CERT_FILE="{PKI}/{node}.pem"
        ETCD_KEY_FILE="{PKI}/{node}-key.pem"
        ETCD_PEER_CLIENT_CERT_AUTH="true"
        ETCD_PEER_TRUSTED_CA_FILE="{PKI}/ca.pem"
        ETCD_PEER_CERT_FILE="{PKI}/{node}.pem"
        ETCD_PEER_KEY_FILE="{PKI}/{node}-key.pem"
        """)
    on(node, "systemctl start etcd")


def create():
    begin(ADDRESSES)
    each(install_package, NODES)
    certificates.issue("e1", ADDRESSES)
    each(configure, NODES)
    on("e1", "rm -r /shared/issued")
    return Etcd()


def debian_etcd():
    cluster = create()
    set_up(NODES)
    cluster.write()
    before = {node: describe(node, LASTING_PATHS) for node in NODES}
    replace(ADDRESSES)
    each(install_package, NODES)
    recovers("e1", "restore", "--lost e2,e3")
    for node in NODES[1:]:
        recovers(node, "join", "--join e1")
    for node in NODES:
        expect_back(node, LASTING_PATHS, before[node])
    cluster.expect_working()
    expect_working_after_reboot(cluster, NODES)
