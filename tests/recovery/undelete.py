"""Deletes objects in a cluster of one node with running pods, and brings them back with the commands of deleted.md."""

import difflib
import json
import os
import pathlib
import re
import shutil
import time
from collections.abc import Callable

import pages
from machines import FOLDER, HELM, SETUP, eventually, expect, expect_in, on, rig

TESTS = pathlib.Path(__file__).parent.parent
# With the machine for blocks that name none.
PAGES = {"runbooks/deleted.md": None, "reference/undelete.md": "cp1"}
# claim_in_use.py follows these.
CLAIM_SECTIONS = ("A PVC is still in use", "The pod belongs to a StatefulSet")
TYPES = ("deploy,rs,sts,controllerrevisions,jobs,cj,hpa,pdb,svc,ing,netpol,cm,secrets,sa,quota,pvc,pv,roles,rolebindings,"
         "crd,databases.example.com")
OTHERS = "namespace/shop clusterrole/blog endpoints/outside pod/bare"
# What the containers of shop.yaml run.
PROGRAM = 'case $(cat /etc/hostname) in migrate-*) exit 0;; failed-*) exit 1;; esac; trap "exit 0" TERM; sleep inf & wait'
PODS = ["bare", "blog", "db", "running", "web", "web"]
# `holdfast kube undelete` asks on a terminal.
OPERATOR = 'holdfast() { /shared/terminal.py holdfast "$@"; }\n'
# Its Service does not exist, so the API server has no address to call.
WEBHOOK = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "policy"},
           "webhooks": [{"name": "policy.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
                         "clientConfig": {"service": {"namespace": "shop", "name": "policy"}},
                         "namespaceSelector": {"matchLabels": {"team": "a"}},
                         "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}]}]}


def run(script: str, codes: tuple[int, ...] = (0,)) -> str:
    return on("cp1", script, codes)


def items(words: str) -> list[dict]:
    return json.loads(run(f"kubectl get {words} -o json --show-managed-fields"))["items"]


def patch(target: str, change: dict) -> None:
    run(f"kubectl patch -n shop {target} -p '{json.dumps(change)}'")


def expect_same(before: object, now: object) -> None:
    lines = [json.dumps(it, indent=1, sort_keys=True).splitlines() for it in (before, now)]
    expect(before == now, "\n".join(difflib.unified_diff(*lines, "before", "now", n=12, lineterm="")))


class Runbook:
    """The pages' blocks, and which of them have not been run."""

    def __init__(self, has_section: Callable[[str], bool]) -> None:
        self.blocks = [it for page, usual in PAGES.items()
                       for it in pages.read(page, (TESTS.parent / "docs" / page).read_text(), usual) if has_section(it.section)]
        self.unused = set(self.blocks)

    def script(self, section: str, number: int = 0) -> str:
        block = [it for it in self.blocks if it.section == section][number]
        self.unused.discard(block)
        return OPERATOR + block.script

    def follow(self, section: str, number: int = 0) -> str:
        said = run(self.script(section, number))
        if os.environ.get("VERBOSE"):
            print(f"--- {section}\n{said}", flush=True)
        return said

    def expect_followed(self) -> None:
        expect(not self.unused, f"not run: {[(it.page, it.script) for it in self.unused]}")


def create() -> None:
    rig("down")
    rig("cluster", "cp1")
    rig("store")
    shared = FOLDER / "shared"
    shutil.copytree(TESTS / "data/objects", shared, dirs_exist_ok=True)
    shutil.copy(TESTS / "runbooks/terminal.py", shared)
    shutil.copy(HELM, shared)
    run(f"kubectl taint node cp1 node-role.kubernetes.io/control-plane-; {SETUP} --sheet /shared/sheet.yaml")


def open_shop() -> None:
    """shop.yaml with an image and a volume that the rig has, what an operator would add, and some history."""
    image, manifest = run("cat /opt/rig/pause"), FOLDER / "shared/shop.yaml"
    manifest.write_text(manifest.read_text()
                        .replace('image: "example:1"', f'image: "{image}", command: {json.dumps(["sh", "-c", PROGRAM])}')
                        .replace("csi: {driver: disk.example.com, volumeHandle: shop}", "hostPath: {path: /var/shop}"))
    run("mkdir /var/shop; kubectl apply -f /shared/namespace.yaml")
    eventually(lambda: run("kubectl apply --server-side --field-manager installer -n shop -f /shared/shop.yaml"))
    patch("db/orders --type merge --subresource status", {"status": {"externalId": "db-17"}})
    uid = items("db -n shop")[0]["metadata"]["uid"]
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "orders", "uid": uid, "controller": True}
    patch("secret/orders-login", {"metadata": {"ownerReferences": [owner]}})
    eventually(lambda: patch("sa/default", {"imagePullSecrets": [{"name": "registry"}]}))
    run("kubectl rollout status -n shop sts/db --timeout 180s")
    mount = {"name": "c", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    patch("sts/db", {"spec": {"template": {"spec": {"containers": [mount]}}}})
    run(f"""kubectl set env -n shop deploy/web VERSION=2
        for verb in install upgrade; do /shared/helm $verb blog /shared/chart -n shop --set image={image}; done
        for it in sts/db deploy/web deploy/blog; do kubectl rollout status -n shop $it --timeout 180s; done
        kubectl wait -n shop --for condition=Complete job/migrate --timeout 180s
        kubectl wait -n shop --for condition=Failed job/failed --timeout 180s
        kubectl run stays --image {image}; kubectl wait --for condition=Ready pod/stays --timeout 180s""")
    eventually(lambda: run("kubectl exec -n shop db-0 -- sh -c 'echo orders >/data/table'"))
    eventually(lambda: expect_same(["failed", "migrate", "running"], started_jobs()))


def started_jobs() -> list[str]:
    """Those that have made a pod since the namespace was created, even if it is gone again."""
    events = items("events -n shop --field-selector reason=SuccessfulCreate,involvedObject.kind=Job")
    return sorted({it["involvedObject"]["name"] for it in events})


def lasting_status(item: dict) -> dict:
    status = item.get("status", {})
    if item["kind"] == "Database" or item["kind"] == "Job" and item["metadata"]["name"] != "running":
        return status
    return {key: status.get(key) for key in ("phase", "replicas", "readyReplicas", "currentRevision", "updateRevision")
            if item["kind"] != "HorizontalPodAutoscaler"}


def shop() -> dict:
    """All that must be the same after an undelete. Fails unless the pods run."""
    pods = [it for it in items("pods -n shop") if it["status"]["phase"] not in ("Succeeded", "Failed")]
    expect_same([(name, True, 0) for name in PODS], sorted(
        (pod["metadata"]["name"].split("-")[0], it.get("ready", False), it.get("restartCount", 0))
        for pod in pods for it in pod["status"].get("containerStatuses", [{}])))
    objects = {f"{it['kind']}/{it['metadata']['name']}": it for it in items(f"{TYPES} -n shop") + items(f"{OTHERS} -n shop")}
    names = {it["metadata"]["uid"]: name for name, it in objects.items()}
    for item in objects.values():
        metadata = item["metadata"]
        for key in ("uid", "resourceVersion", "generation", "creationTimestamp"):
            metadata.pop(key, None)
        # The controllers and the page's commands write again.
        managers = {it["manager"] for it in metadata.pop("managedFields", [])}
        # The API server counts a new pod in a quota's status, unless the controller was quicker.
        managers -= {"kube-apiserver"} if item["kind"] == "ResourceQuota" else set()
        metadata["managers"] = sorted(managers - {"kube-controller-manager", "kubectl-patch"})
        item["status"] = lasting_status(item)
    # These tell who has bound the two, which is Holdfast after an undelete.
    volume, claim = objects["PersistentVolume/shop-data"], objects.get("PersistentVolumeClaim/data-db-0", {})
    volume["spec"].get("claimRef", {}).pop("resourceVersion", None)
    volume["metadata"]["managers"] = [it for it in volume["metadata"]["managers"] if it != "holdfast"]
    claim.get("metadata", {}).get("annotations", {}).pop("pv.kubernetes.io/bound-by-controller", None)
    token = objects.get("Secret/app-token", {}).get("data", {})
    expect(token.pop("token", None), "the Secret app-token has no token")
    addresses = [it["addresses"][0] for part in items("endpointslices -n shop -l kubernetes.io/service-name=web")
                 for it in part["endpoints"] or [] if it["conditions"]["ready"]]
    expect_same(sorted(it["status"]["podIP"] for it in pods if it["metadata"]["name"].startswith("web-")), sorted(addresses))
    objects["as users see it"] = run("""kubectl rollout history -n shop deploy/web; kubectl rollout history -n shop sts/db
        /shared/helm list -n shop; /shared/helm history blog -n shop; kubectl exec -n shop db-0 -- cat /data/table""").splitlines()
    # A reference counts by what it leads to. One that leads nowhere keeps its UID, and so differs.
    return json.loads(re.sub("|".join(names), lambda uid: names[uid[0]], json.dumps(objects)))


def stored() -> None:
    """Waits until the vault has all writes so far."""
    name = f"mark-{time.time_ns()}"
    run(f"kubectl create configmap {name}")
    eventually(lambda: run(f"holdfast get /registry/configmaps/default/{name} >/dev/null"))


def elsewhere() -> str:
    """Changes with any write to the ConfigMaps of `default`, and with a restart of its pod."""
    return run("""kubectl get configmaps -o yaml
        kubectl get pod stays -o jsonpath='{.metadata.uid} {.status.containerStatuses[0].containerID}'""")


def change_elsewhere() -> str:
    """Creates, changes and deletes an object outside of `shop`."""
    run(f"""kubectl delete configmap -l passing; kubectl annotate --overwrite configmap kube-root-ca.crt at={time.time_ns()}
        name=$(kubectl create configmap passing-{time.time_ns()} -o name); kubectl label $name passing=yes""")
    stored()
    return elsewhere()


def expect_back(before: dict, others: str, seconds: int) -> None:
    """Everything is as it was, and still is when the controllers have had this long to object."""
    end = time.monotonic() + seconds
    eventually(lambda: expect_same(before, shop()), 60)
    if seconds:
        time.sleep(max(0, end - time.monotonic()))
        expect_same(before, shop())
    eventually(lambda: expect_same(["running"], started_jobs()), 60)
    expect_same(others.splitlines(), elsewhere().splitlines())


def resume_job(runbook: Runbook) -> None:
    expect_same([], started_jobs())
    runbook.follow("A namespace", 1)


def namespace_at_once(runbook: Runbook, before: dict) -> None:
    """The operator does not wait for the deletion to end."""
    run("kubectl delete namespace shop --wait=false")
    others = change_elsewhere()
    expect_in(runbook.follow(""), "namespace shop", "holdfast kube undelete namespace/shop")
    expect_in(runbook.follow("--exclude"), "secret (", "excluded")
    expect_in(runbook.follow("A namespace"), "[y/N]", "The contents of volumes are not in etcd")
    # Its exit code promises that.
    run("kubectl wait -n shop --for condition=Ready --timeout 0 pods -l 'app in (blog,db,web)'")
    resume_job(runbook)
    expect_back(before, others, 0)


def parts(runbook: Runbook, before: dict) -> None:
    """A CRD, a Deployment and a Helm release, in a namespace that goes on changing."""
    revision = run("kubectl get configmap settings -n shop -o jsonpath={.metadata.resourceVersion}")
    run("""kubectl delete crd databases.example.com; kubectl delete -n shop deploy/web; /shared/helm uninstall blog -n shop
        kubectl wait -n shop --for delete secret/orders-login --timeout 180s""")
    eventually(lambda: expect_same([], items("rs,pods -n shop -l 'app in (web,blog)'")))
    patch("configmap/settings", {"data": {"a": "changed"}})
    others, settings = change_elsewhere(), run("kubectl get configmap settings -n shop -o yaml")
    expect_in(runbook.follow(""), "databases.example.com", "Helm release shop/blog")
    for section in ("A CRD", "A Deployment or another object", "A Helm release"):
        runbook.follow(section)
    expect_same(settings, run("kubectl get configmap settings -n shop -o yaml"))
    expect_in(run(runbook.script("--overwrite").replace("90210", revision)), revision, "a: changed")
    expect_back(before, others, 60)


def missing_rights() -> None:
    """A user who may read everything, and create nothing but the namespace."""
    run("""kubectl create clusterrole guest --verb get --resource '*.*'
        kubectl create clusterrole founder --verb create,patch --resource namespaces
        for role in guest founder; do kubectl create clusterrolebinding $role --clusterrole $role --user guest; done
        kubeadm kubeconfig user --config kubeadm.yaml --client-name guest >guest.conf""")
    eventually(lambda: run("for verb in get create; do kubectl --kubeconfig guest.conf auth can-i $verb namespaces; done"))
    said = run("holdfast kube undelete namespace/shop --yes --kubeconfig guest.conf 2>&1", (1,))
    expect_in(said, "the kubeconfig's user may not create secrets", "Nothing was changed")
    expect_same("", run("kubectl get namespace shop --ignore-not-found"))


def namespace_past_obstacles(runbook: Runbook, before: dict) -> None:
    patch("configmap/settings", {"metadata": {"finalizers": ["example.com/cleanup"]}})
    before["ConfigMap/settings"]["metadata"]["finalizers"] = ["example.com/cleanup"]
    run(f"kubectl create -f - <<<'{json.dumps(WEBHOOK)}'")
    eventually(lambda: expect_in(run("kubectl create secret generic probe -n shop --dry-run=server 2>&1", (0, 1)), "failed calling"))
    run("kubectl delete namespace shop --wait=false")
    eventually(lambda: expect_in(run("kubectl get namespace shop -o json"), "example.com/cleanup in 1"))
    others = change_elsewhere()

    said = run("holdfast kube undelete namespace/shop --yes --wait 1s 2>&1", (1,))
    expect_in(said, "the old one is still terminating", "example.com/cleanup")
    expect_in(runbook.follow("The old namespace is still terminating"), "example.com/cleanup")
    runbook.follow("The old namespace is still terminating", 1)
    runbook.follow("The old namespace is still terminating", 2)
    run("kubectl wait --for delete namespace/shop --timeout 180s")

    missing_rights()
    said = run(f"{runbook.script('A namespace')} --kubeconfig /etc/kubernetes/admin.conf --wait 1s", (1,))
    expect_in(said, "failed calling webhook", "policy.example.com", "deployment shop/web: it is held back")
    expect_same([], items("deploy,sts,pods -n shop"))

    runbook.follow("A webhook does not answer")
    run("kubectl get validatingwebhookconfiguration policy")
    resume_job(runbook)
    expect_back(before, others, 60)
    run("kubectl delete validatingwebhookconfiguration policy")


def deleted() -> None:
    runbook = Runbook(lambda section: section not in CLAIM_SECTIONS)
    create()
    open_shop()
    before = eventually(shop)
    namespace_at_once(runbook, before)
    parts(runbook, before)
    namespace_past_obstacles(runbook, before)
    expect_in(runbook.follow("Know that it worked"), "Running", "Bound")
    # Helm and the installer still own their fields, and the old ReplicaSet is of use.
    eventually(lambda: run("kubectl create secret generic probe -n shop --dry-run=server"))
    said = run("""/shared/helm upgrade blog /shared/chart -n shop --reuse-values
        kubectl get configmap blog -n shop -o jsonpath='version {.data.version}'
        sed 's/minAvailable: 50%/minAvailable: 1/' /shared/shop.yaml | sed -n '/PodDisruptionBudget/s/^- /---\\n/p' |
          kubectl apply --server-side --field-manager installer -n shop -f -
        kubectl rollout undo -n shop deploy/web; kubectl rollout status -n shop deploy/web --timeout 180s""")
    expect_in(said, "version 3")
    runbook.expect_followed()
