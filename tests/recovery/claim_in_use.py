"""Deletes claims under their running pods, on volumes with the policy Delete. After deleted.md, new pods read the same files."""

import concurrent.futures
import json
from collections.abc import Callable

from machines import eventually, expect, expect_in
from undelete import CLAIM_SECTIONS, PROGRAM, Runbook, create, expect_same, items, run, stored

CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def add(version: str, kind: str, name: str, spec: dict) -> None:
    item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
    run(f"kubectl create -n shop -f - <<'END'\n{json.dumps(item)}\nEND")


def add_volume(name: str, claim: str) -> None:
    """The controller deletes a released volume only if its path is below /tmp."""
    add("v1", "PersistentVolume", name,
        {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Delete",
         "hostPath": {"path": f"/tmp/{name}", "type": "DirectoryOrCreate"}, "claimRef": {"namespace": "shop", "name": claim}})


def workload(name: str, volumes: list[dict]) -> dict:
    container = {"name": "c", "image": run("cat /opt/rig/pause"), "command": ["sh", "-c", PROGRAM],
                 "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    return {"selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], "volumes": volumes}}}


def open_shop() -> None:
    run("kubectl create namespace shop")
    for volume, claim in (("pv-4711", "uploads"), ("pv-db", "data-db-0"), ("pv-control", "control")):
        add_volume(volume, claim)
    for claim in ("uploads", "control"):
        add("v1", "PersistentVolumeClaim", claim, CLAIM)
    add("apps/v1", "Deployment", "uploads", workload("uploads", [{"name": "data", "persistentVolumeClaim": {"claimName": "uploads"}}]))
    add("apps/v1", "StatefulSet", "db", {**workload("db", []), "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM}]})
    for owner in ("deploy/uploads", "sts/db"):
        eventually(lambda owner=owner: run(f"kubectl exec -n shop {owner} -- sh -c 'echo {owner} >/data/file'"))


def volume_goes_without_holdfast() -> None:
    run("""kubectl wait -n shop pvc/control --for jsonpath={.status.phase}=Bound --timeout 180s
        kubectl delete -n shop pvc/control; kubectl wait --for delete pv/pv-control --timeout 180s""")


def pods(name: str) -> list[str]:
    return [it["metadata"]["uid"] for it in items(f"pods -n shop -l app={name}")]


def rescue(runbook: Runbook, claim: str, volume: str, second_terminal: Callable[[], str]) -> str:
    """Deletes the claim, and returns what `undelete` has printed."""
    run(f"kubectl delete -n shop pvc/{claim} --wait=false")
    stored()
    script = runbook.script(CLAIM_SECTIONS[0]).replace("pvc/uploads", f"pvc/{claim}")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        first_terminal = pool.submit(run, script)
        eventually(lambda: expect_in(run(f"kubectl get pv {volume}"), "Retain"), 100)
        second_terminal()
        said = first_terminal.result()
    expect_in(said, f"RETAIN     persistentvolume {volume}", f"restored   persistentvolumeclaim shop/{claim}")
    return said


def expect_file(owner: str, old_pods: list[str]) -> None:
    eventually(lambda: expect_same(owner, run(f"kubectl exec -n shop {owner} -- cat /data/file")))
    expect(not set(old_pods) & set(pods(owner.split("/")[1])), f"{owner} still has its old pod")


def claim_in_use() -> None:
    runbook = Runbook(lambda section: section in CLAIM_SECTIONS)
    deployment, stateful_set = CLAIM_SECTIONS
    create()
    open_shop()
    volume_goes_without_holdfast()
    old_pods = pods("uploads") + pods("db")

    said = rescue(runbook, "uploads", "pv-4711", lambda: runbook.follow(deployment, 1))
    expect_in(said, "kubectl delete pod uploads-")
    expect_file("deploy/uploads", old_pods)

    said = rescue(runbook, "data-db-0", "pv-db", lambda: runbook.follow(stateful_set))
    expect_in(said, "kubectl delete sts db -n shop --cascade=orphan")
    stored()
    runbook.follow(stateful_set, 1)
    expect_file("sts/db", old_pods)
    runbook.expect_followed()
