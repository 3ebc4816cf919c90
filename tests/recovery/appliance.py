"""Installs the chart holdfast-etcd, upgrades it, and deletes its volumes while a client writes.

The times are printed, not judged. They count from the start of the last container, which
Kubernetes rounds down to a second, and include the delay of the readiness probe.

Single runs with a tiny database took these seconds until the cluster served, and until it had
three voters:

    PVCs deleted                     bundled server   with cached names   upstream's etcd 3.6
    one                              0 and 5          0 and 19            0 and 4
    two                              10 and 16        12 and 18           12 and 24
    three                            8 and 14         38 and 43           6 and 17
    three, without an orderly stop                                        62 and 79

The bundled server ran in a release build. Upstream's etcd ran under an unoptimised build, on a busy
EPYC. In the middle column, CoreDNS caches pods' names for 30 s; in the others it does not, as in
kubeadm 1.34 (RIG_CACHED_ZONE in rig.sh). Without an orderly stop, either server first waits for up
to 67 seconds, to see whether the old cluster still writes to the vault.
"""

import datetime
import itertools
import json
import time

from etcd_release import (
    NODES,
    PATIENCE,
    Release,
    Writer,
    add,
    cluster,
    is_ready,
    refused,
    run,
    show,
    volume,
)
from machines import each, eventually, expect, expect_in, on

SECRET = "kubectl create secret generic holdfast-keys --from-file=encryption.yaml"
SECRET += " --from-file=agent.env"
# A write of this age in seconds survives every loss.
SAFE_AGE = 10


def await_return(release: Release, voters: int = 3) -> str:
    """Only looks, until all members vote. Returns the times as a text."""

    def serves() -> None:
        ready = [member for member, pod in release.pods().items() if is_ready(pod)]
        expect(ready, "no pod is ready")
        release.ctl("--command-timeout 1s put /probe serves", ready[0])

    eventually(serves, PATIENCE)
    serving = time.time()
    release.await_voters(voters)
    whole = time.time()
    states = [pod["status"]["containerStatuses"][0]["state"] for pod in release.pods().values()]
    last = max(state["running"]["startedAt"] for state in states)
    started = datetime.datetime.fromisoformat(last).timestamp()
    return (
        f"serving {max(serving - started, 0):.0f} s and {voters} voting {whole - started:.0f} s"
        " after the last pod's start"
    )


def install(release: Release, flags: str = "", voters: int = 3) -> None:
    show(release.install_line(flags))
    print(f"install {release.name}: {await_return(release, voters)}", flush=True)
    release.await_backups()


def longest_pause(writer: Writer, since: float) -> str:
    writer.await_writes()
    times = [since, *writer.times_since(since)]
    pause = max(later - earlier for earlier, later in itertools.pairwise(times))
    return f"the client paused for at most {pause:.1f} s"


def upgrade(writer: Writer, flags: str, voters: int = 3) -> None:
    """Every pod is replaced, and every write and certificate stays."""
    release = writer.release
    certificates = "kubectl get secrets -l app.kubernetes.io/name -o jsonpath={..data} | sha256sum"
    writer.await_writes()
    began, before, old = time.time(), run(certificates), release.pods()
    release.upgrade(flags, voters)
    uids = [pod["metadata"]["uid"] for pod in (*old.values(), *release.pods().values())]
    expect(len(set(uids)) == len(uids), "a pod was not replaced")
    expect(run(certificates) == before, "the certificates have changed")
    pause = longest_pause(writer, began)
    expect(not writer.newly_lost(), f"lost: {writer.lost}")
    writes, took = len(writer.times_since(began)), time.time() - began
    print(f"upgrade {flags}: {took:.0f} s, none of {writes} writes lost; {pause}", flush=True)


def freeze(pod: dict) -> None:
    container = pod["status"]["containerStatuses"][0]["containerID"].split("//")[1]
    on(pod["spec"]["nodeName"], f"ctr -n k8s.io tasks kill --all --signal SIGSTOP {container}")


def delete_claims(release: Release, members: list[int], is_sudden: bool = False) -> str:
    """In a sudden loss, the members cannot store their last writes."""
    pods = release.pods()
    names = [f"{release.name}-{member}" for member in members]
    claims = " ".join(f"pvc/data-{name}" for name in names)
    volumes = f"kubectl get {claims} -o jsonpath={{..volumeName}}"
    if is_sudden:
        each(freeze, [pods[member] for member in members])
    old = set(run(volumes).split())
    run(f"""kubectl delete {claims} --wait=false
        kubectl delete pod {" ".join(names)} {"--now" if is_sudden else ""}""")
    times = await_return(release, len(pods))
    expect(old.isdisjoint(run(volumes).split()), "a member has its old volume")
    return times


def lose(writer: Writer, members: list[int], is_sudden: bool = False) -> None:
    writer.await_writes(SAFE_AGE)
    began = time.time()
    times = delete_claims(writer.release, members, is_sudden)
    pause, lost = longest_pause(writer, began), writer.newly_lost()
    title = f"{len(members)} of 3 claims deleted{' suddenly' if is_sudden else ''}"
    print(f"{title}: {times}; {len(lost)} writes lost; {pause}", flush=True)
    if lost:
        expect(len(members) > 1, "a write was lost although the quorum stayed")
        expect(began - lost[0] < SAFE_AGE, f"a write from {began - lost[0]:.1f} s before was lost")


def expect_only_peers_on_peer_port(release: Release) -> None:
    page = f"--cacert {release.name}-peer/ca.crt https://{release.host(0)}:2380/version"
    eventually(lambda: run(f"curl -fsS -m 10 {release.certificate('peer')} {page}"))
    refused(f"curl -fsS -m 10 {release.certificate('client')} {page}", "curl:")


def expect_spread(release: Release) -> None:
    nodes = {pod["spec"]["nodeName"] for pod in release.pods().values()}
    expect(len(nodes) == 3, f"the members share {nodes}")


def appliance() -> None:
    with cluster():
        release = Release("etcd")
        refused(release.install_line(), "create the Secret first")
        show(SECRET)
        install(release)
        show("kubectl get pods")
        show("kubectl exec etcd-0 -- holdfast member status")
        expect_in(run("kubectl exec etcd-0 -- holdfast drill"), "PASSED")
        expect_spread(release)
        expect_only_peers_on_peer_port(release)
        writer = Writer(release)
        upgrade(writer, "--set image.tag=next")
        for members in [0], [0, 1], [0, 1, 2]:
            lose(writer, members)
        lose(writer, [0, 1, 2], is_sudden=True)
        show("kubectl exec etcd-0 -- holdfast member status")


def import_image(name: str) -> str:
    """One of the rig's images, which have no shell. Returns its reference."""
    script = f"ctr -n k8s.io images import /opt/rig/kubernetes-1.34.3/{name}.tar"
    each(lambda node: on(node, script), NODES)
    return on(NODES[-1], f"ctr -n k8s.io images ls -q | grep /{name}:")


def runs_upstream(release: Release) -> list[bool]:
    addresses = [pod["status"]["podIP"] for pod in release.pods().values()]
    pages = [run(f"curl -fsS {address}:2381/metrics") for address in addresses]
    return ['server_go_version="go' in page for page in pages]


def appliance_upstream() -> None:
    """With `server.image`. A guarded rollout then switches to the bundled server."""
    with cluster():
        release = Release("etcd")
        run(SECRET)
        install(release, f"--set server.image={import_image('etcd')},server.path=/usr/bin/etcd")
        expect(all(runs_upstream(release)), "a member runs the bundled server")
        writer = Writer(release)
        for members in [0], [0, 1], [0, 1, 2]:
            lose(writer, members)
        lose(writer, [0, 1, 2], is_sudden=True)
        guard = f"rollout.guarded=true,rollout.image={import_image('kubectl')}"
        upgrade(writer, f"--set {guard},server.image=")
        expect(not any(runs_upstream(release)), "a member runs upstream's etcd")


def allow_client(writer: Writer) -> None:
    for words in (
        "role add shop",
        "role grant-permission shop readwrite /orders/ --prefix",
        "user add client --no-password",
        "user grant-role client shop",
    ):
        writer.release.ctl(words)


def expect_authentication(writer: Writer) -> None:
    writer.await_writes()
    refused(f"{writer.ctl} put /other value", "permission denied")
    run(f"{writer.ctl} --user root:sesame put /other value")


def shrink(writer: Writer) -> None:
    for pod in "etcd-4", "etcd-3":
        refused(writer.release.upgrade_line("--set replicas=3"), f"{pod} still serves")
        show(f"kubectl exec {pod} -- holdfast member leave")
        run(f"kubectl wait pod/{pod} --for condition=Ready=false --timeout {PATIENCE}s")
    upgrade(writer, "--set replicas=3")


def save_snapshot_on_claim(release: Release) -> None:
    """Only root can read the file."""
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "",
        "resources": {"requests": {"storage": "1Gi"}},
    }
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "old"}}
    add(volume("cp1", "old", storage_class=""), {**claim, "spec": spec})
    ctl = f"etcdctl --endpoints https://{release.host(0)}:2379 {release.certificate('root')}"
    eventually(lambda: run(f"{ctl} snapshot save /volumes/old/snapshot.db"))


def give_certificates(release: Release) -> str:
    """Secrets as one issuer of cert-manager would write them. Returns the chart's values."""
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    run(f"{make} -keyout ca.key -out ca.crt -subj /CN=issuer")
    members = "DNS:*." + release.host(0).split(".", 1)[1]
    roles = {"server": f"{members},DNS:localhost", "peer": members, "client": "DNS:web.shop.svc"}
    for role, names in roles.items():
        run(f"""{make} -keyout tls.key -out tls.crt -subj /CN={role} -CA ca.crt -CAkey ca.key \
              -addext basicConstraints=CA:FALSE -addext 'subjectAltName={names}'
            kubectl create secret generic {release.name}-{role} \
              --from-file ca.crt,tls.crt,tls.key""")
    return f"tls.secrets.server={release.name}-server,tls.secrets.peer={release.name}-peer"


def move(release: Release) -> None:
    """Into new releases, whose members log in by password."""
    read = "get /orders/ --prefix"
    orders = release.ctl(read)
    save_snapshot_on_claim(release)
    run(f"helm uninstall {release.name} --cascade foreground --wait")

    copy = Release("etcd-from-vault")
    flags = "--set auth.enabled=true,tls.enabled=false"
    install(copy, f"{flags},restoreFrom.url=s3://backups/{release.name}")
    expect(copy.ctl(read, 2) == orders, "the copy of the vault differs")
    run(f"helm uninstall {copy.name}")

    copy = Release("etcd-from-file")
    flags = f"--set auth.enabled=true,tls.clientCertificates=false,{give_certificates(copy)}"
    install(copy, f"{flags},replicas=1,restoreFrom.claim=old,restoreFrom.file=snapshot.db", 1)
    copy.upgrade("--set replicas=3")
    expect_spread(copy)
    expect_only_peers_on_peer_port(copy)
    expect(copy.ctl(read, 2) == orders, "the copy of the file differs")


def appliance_options() -> None:
    """Authentication, growing, shrinking, `restoreFrom` and given certificates."""
    with cluster():
        release = Release("etcd")
        run(SECRET)
        install(release)
        refused(release.upgrade_line("--set tls.enabled=false"), "cannot change")
        refused(release.upgrade_line("--set auth.enabled=true"), "needs the key root-password")
        password = json.dumps({"stringData": {"root-password": "sesame"}})
        run(f"kubectl patch secret holdfast-keys -p '{password}'")
        writer = Writer(release)
        allow_client(writer)
        upgrade(writer, "--set replicas=5,auth.enabled=true", 5)
        expect_authentication(writer)
        shrink(writer)
        lose(writer, [0, 1, 2])
        expect_authentication(writer)
        writer.stop()
        move(release)
