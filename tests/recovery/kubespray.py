"""kubespray's default layout, written here and not by kubespray. Two of three members have an API server. All are lost."""

import shutil

import certificates
from checks import Kubernetes, describe, expect_back, expect_members, expect_working_after_reboot, set_up
from machines import (FOLDER, PEERS, begin, configure_kubeadm, each, eventually, kubelet_configuration, on, recovers,
                      replace, rig, write_file)

ADDRESSES = {"node1": "10.0.0.1", "node2": "10.0.0.2", "extra3": "10.0.0.3"}
MEMBERS = {"node1": "etcd1", "node2": "etcd2", "extra3": "etcd3"}
NODES = tuple(ADDRESSES)
API_SERVERS = NODES[:2]
SSL = "/etc/ssl/etcd/ssl"
ETCDCTL = "env $(grep ^ETCDCTL_ /etc/etcd.env) etcdctl"


def install_programs(node):
    """The programs and the users. Nothing comes from a package of Kubernetes, so kubelet has no unit."""
    on(node, "install /shared/etcd /usr/local/bin; useradd --system etcd; useradd --system kube")
    if node in API_SERVERS:
        on(node, """systemctl disable --now kubelet
            rm -r /usr/lib/systemd/system/kubelet.service{,.d} /etc/default/kubelet /etc/kubernetes /var/lib/kubelet
            mv /usr/bin/kube{adm,let,ctl} /usr/local/bin
            systemctl daemon-reload; systemctl reset-failed""")


def start_etcd(node):
    address = ADDRESSES[node]
    on(node, f"install -d -o etcd -m 700 /etc/ssl/etcd {SSL}; install -o etcd -m 700 /shared/issued/* {SSL}")
    write_file(node, "/etc/etcd.env", f"""
        ETCD_NAME={MEMBERS[node]}
        ETCD_DATA_DIR=/var/lib/etcd
        ETCD_LISTEN_CLIENT_URLS=https://{address}:2379,https://127.0.0.1:2379
        ETCD_ADVERTISE_CLIENT_URLS=https://{address}:2379
        ETCD_LISTEN_PEER_URLS=https://{address}:2380
        ETCD_INITIAL_ADVERTISE_PEER_URLS=https://{address}:2380
        ETCD_INITIAL_CLUSTER={','.join(f'{MEMBERS[name]}=https://{ADDRESSES[name]}:2380' for name in NODES)}
        ETCD_INITIAL_CLUSTER_STATE=new
        ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd
        ETCD_CLIENT_CERT_AUTH=true
        ETCD_TRUSTED_CA_FILE={SSL}/ca.pem
        ETCD_CERT_FILE={SSL}/member-{node}.pem
        ETCD_KEY_FILE={SSL}/member-{node}-key.pem
        ETCD_PEER_CLIENT_CERT_AUTH=True
        ETCD_PEER_TRUSTED_CA_FILE={SSL}/ca.pem
        ETCD_PEER_CERT_FILE={SSL}/member-{node}.pem
        ETCD_PEER_KEY_FILE={SSL}/member-{node}-key.pem

        ETCDCTL_ENDPOINTS=https://127.0.0.1:2379
        ETCDCTL_CACERT={SSL}/ca.pem
        ETCDCTL_CERT={SSL}/admin-{node}.pem
        ETCDCTL_KEY={SSL}/admin-{node}-key.pem
        """)
    write_file(node, "/etc/systemd/system/etcd.service", """
        [Unit]
        After=network.target
        [Service]
        Type=notify
        User=root
        EnvironmentFile=/etc/etcd.env
        ExecStart=/usr/local/bin/etcd
        Restart=always
        RestartSec=10s
        [Install]
        WantedBy=multi-user.target
        """)
    on(node, "systemctl enable --now etcd")


def configure_kubelet(node):
    on(node, "install -d -o kube /etc/kubernetes/{,manifests,ssl}; ln -s /etc/kubernetes/ssl /etc/kubernetes/pki")
    write_file(node, "/etc/kubernetes/kubelet-config.yaml", kubelet_configuration(
        rotateCertificates=True, address=ADDRESSES[node], authentication={"x509": {"clientCAFile": "/etc/kubernetes/ssl/ca.crt"}}))
    write_file(node, "/etc/kubernetes/kubelet.env", rf"""
        KUBELET_ADDRESS="--node-ip={ADDRESSES[node]}"
        KUBELET_HOSTNAME="--hostname-override={node}"
        KUBELET_ARGS="--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
        --config=/etc/kubernetes/kubelet-config.yaml \
        --kubeconfig=/etc/kubernetes/kubelet.conf"
        """)
    write_file(node, "/etc/systemd/system/kubelet.service", r"""
        [Unit]
        After=containerd.service
        Wants=containerd.service
        [Service]
        EnvironmentFile=-/etc/kubernetes/kubelet.env
        ExecStart=/usr/local/bin/kubelet \
            $KUBELET_ADDRESS \
            $KUBELET_HOSTNAME \
            $KUBELET_ARGS
        Restart=always
        RestartSec=10s
        [Install]
        WantedBy=multi-user.target
        """)
    on(node, "systemctl enable kubelet")


def create():
    begin(ADDRESSES)
    shutil.copy(PEERS / "etcd-3.5", FOLDER / "shared/etcd")
    each(install_programs, NODES)
    certificates.issue("node1", {f"{use}-{node}": ADDRESSES[node] for use in ("member", "admin", "node") for node in NODES})
    each(start_etcd, NODES)
    each(configure_kubelet, API_SERVERS)
    etcd = {"endpoints": [f"https://{address}:2379" for address in ADDRESSES.values()],
            "caFile": f"{SSL}/ca.pem", "certFile": f"{SSL}/node-node1.pem", "keyFile": f"{SSL}/node-node1-key.pem"}
    configure_kubeadm("node1", etcd={"external": etcd}, certificatesDir="/etc/kubernetes/ssl",
                      controlPlaneEndpoint=f"{ADDRESSES['node1']}:6443")
    on("node1", "rm -r /shared/issued; kubeadm init --config kubeadm.yaml")
    rig("join", "node2", "node1")
    return Kubernetes(*API_SERVERS)


def lasting_paths(node):
    """What a recovery at the same address has no reason to change. Without ca-key.pem, kubespray would make a new CA."""
    etcd = f"/etc/ssl/etcd {SSL} {SSL}/{{ca,member-{node},admin-{node}}}{{,-key}}.pem /etc/systemd/system/etcd.service"
    kubernetes = "/etc/kubernetes/{,manifests,pki,ssl,ssl/{ca,sa}.key,kubelet.env,kubelet-config.yaml} /etc/systemd/system/kubelet.service"
    return f"{etcd} {kubernetes}" if node in API_SERVERS else etcd


def kubespray():
    cluster = create()
    set_up(NODES)
    cluster.write()
    before = {node: describe(node, lasting_paths(node)) for node in NODES}
    replace(ADDRESSES)
    each(install_programs, NODES)
    recovers("node1", "restore", "--lost etcd2,etcd3")
    for node in NODES[1:]:
        recovers(node, "join", f"--join {ADDRESSES['node1']}")
    for node in NODES:
        expect_back(node, lasting_paths(node), before[node])
    cluster.expect_working()
    expect_working_after_reboot(cluster, NODES)
    eventually(lambda: expect_members("node1", ETCDCTL, MEMBERS.values()))
