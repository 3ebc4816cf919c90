"""kubeadm with external etcd: three hosts with static pods of etcd, and an API server without a member. All are lost."""

from checks import Kubernetes, describe, expect_back, expect_members, expect_working_after_reboot, set_up
from machines import begin, configure_kubeadm, each, eventually, kubelet_configuration, on, recovers, replace, write_file

ADDRESSES = {"db1": "10.0.0.6", "db2": "10.0.0.7", "db3": "10.0.0.8", "api1": "10.0.0.1"}
MEMBERS = {"db1": "infra0", "db2": "infra1", "db3": "infra2"}
NODES = tuple(ADDRESSES)
PKI = "/etc/kubernetes/pki"
DROP_INS = "/etc/systemd/system/kubelet.service.d"


def start_etcd(node):
    """The host's kubelet knows no API server, and has no /var/lib/kubelet/config.yaml."""
    write_file(node, f"{DROP_INS}/kubelet.conf", kubelet_configuration(
        address="127.0.0.1", authorization={"mode": "AlwaysAllow"},
        authentication={"anonymous": {"enabled": False}, "webhook": {"enabled": False}}))
    write_file(node, f"{DROP_INS}/20-etcd-service-manager.conf", f"""
        [Service]
        ExecStart=
        ExecStart=/usr/bin/kubelet --config={DROP_INS}/kubelet.conf
        Restart=always
        """)
    flags = {"name": MEMBERS[node], "initial-cluster-state": "new",
             "initial-cluster": ",".join(f"{member}=https://{ADDRESSES[host]}:2380" for host, member in MEMBERS.items()),
             "listen-client-urls": f"https://{ADDRESSES[node]}:2379"}
    configure_kubeadm(node, etcd={"local": {"extraArgs": [{"name": name, "value": value} for name, value in flags.items()]}})
    on(node, f"""rm -r /etc/kubernetes/enc; mkdir -p {PKI}/etcd; cp -p /shared/issued/etcd/ca.* {PKI}/etcd
        for name in etcd-server etcd-peer etcd-healthcheck-client apiserver-etcd-client; do
          kubeadm init phase certs $name --config kubeadm.yaml
        done
        [ {node} = db1 ] || rm {PKI}/etcd/ca.key
        kubeadm init phase etcd local --config kubeadm.yaml
        systemctl daemon-reload; systemctl restart kubelet""")


def wait_for_members():
    eventually(lambda: expect_members("db1", f"ctl --endpoints https://{ADDRESSES['db1']}:2379", MEMBERS.values()))


def create():
    begin(ADDRESSES)
    on("db1", "kubeadm init phase certs etcd-ca --cert-dir /shared/issued --kubernetes-version $(kubeadm version -o short)")
    each(start_etcd, MEMBERS)
    wait_for_members()
    on("db1", f"rm /shared/issued/etcd/ca.key; cp -p {PKI}/apiserver-etcd-client.* /shared/issued")
    configure_kubeadm("api1", etcd={"external": {
        "endpoints": [f"https://{ADDRESSES[host]}:2379" for host in MEMBERS], "caFile": f"{PKI}/etcd/ca.crt",
        "certFile": f"{PKI}/apiserver-etcd-client.crt", "keyFile": f"{PKI}/apiserver-etcd-client.key"}})
    on("api1", f"mv /shared/issued {PKI}; kubeadm init --config kubeadm.yaml")
    return Kubernetes("api1")


def lasting_paths(node):
    return f"{PKI}/etcd/ca.* {DROP_INS}/*" if node in MEMBERS else f"{PKI}/{{ca,sa,etcd/ca}}.*"


def external_etcd():
    cluster = create()
    set_up(NODES)
    cluster.write()
    before = {node: describe(node, lasting_paths(node)) for node in NODES}
    replace(ADDRESSES)
    recovers("db1", "restore", "--lost infra1,infra2")
    for node in ("db2", "db3"):
        recovers(node, "join", f"--join {ADDRESSES['db1']}")
    recovers("api1", "files")
    for node in NODES:
        expect_back(node, lasting_paths(node), before[node])
    # No node has got the key or the role of another.
    for node in NODES[1:]:
        on(node, f"test ! -e {PKI}/etcd/ca.key")
    for node in MEMBERS:
        on(node, f"test ! -e {PKI}/ca.key; test ! -e /etc/kubernetes/manifests/kube-apiserver.yaml")
    on("api1", "test ! -e /etc/kubernetes/manifests/etcd.yaml; test ! -e /var/lib/etcd/member")
    cluster.expect_working()
    expect_working_after_reboot(cluster, NODES)
    wait_for_members()
