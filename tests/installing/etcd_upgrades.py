"""Upgrades the chart holdfast-etcd on a real API server with its controllers.

There is no kubelet. The tests set each pod's state, and run the steps of the pod NAME-rollout with
its own account. Needs a network of its own, which ../installing.sh gives it.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

CHART = Path(__file__).resolve().parents[2] / "etc/helm/holdfast-etcd"
PEERS = Path(os.environ["HOLDFAST_PEERS"])
WORK = Path(tempfile.mkdtemp())
VALUES = (
    "--set=config.vault.url=s3://backups/shop,image.repository=holdfast,createVault=false,"
    "tls.secrets.server=s,tls.secrets.peer=p,tls.secrets.root=r"
)
CHANGE = "--set=config.revisionLog.recoveryPoint=7s"
PATIENCE = 180


class Failed(Exception):
    """A program's error."""


def run(program: str, *words: str, text: str = "") -> str:
    environment = {"HOME": str(WORK), "KUBECONFIG": str(WORK / "kubeconfig")}
    done = subprocess.run(
        [PEERS / program, *words],
        input=text,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * PATIENCE,
    )
    if done.returncode:
        raise Failed(done.stderr)
    return done.stdout


def eventually(check: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while True:
        try:
            if check():
                return
            raise Failed("the awaited state did not come")
        except Failed:
            if time.monotonic() > end:
                raise
        time.sleep(0.2)


def start(program: str, flags: str) -> None:
    command = [PEERS / program, *flags.split()]
    with (WORK / f"{program}.log").open("w") as log:
        process = subprocess.Popen(command, cwd=WORK, stdout=log, stderr=log)
    unittest.addModuleCleanup(process.wait)
    unittest.addModuleCleanup(process.kill)


def setUpModule() -> None:
    unittest.addModuleCleanup(shutil.rmtree, WORK)
    subprocess.run(["openssl", "genrsa", "-out", WORK / "key"], capture_output=True, check=True)
    (WORK / "tokens").write_text("admin,admin,1,system:masters\n")
    server = {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": True}
    config = {
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": server}],
        "users": [{"name": "c", "user": {"token": "admin"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    }
    (WORK / "kubeconfig").write_text(json.dumps(config))
    start("etcd-3.6", "--unsafe-no-fsync")
    start(
        "kube-apiserver",
        """--etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --cert-dir certs
        --advertise-address 192.0.2.1 --endpoint-reconciler-type none --token-auth-file tokens
        --authorization-mode RBAC --service-account-issuer x --service-account-key-file key
        --service-account-signing-key-file key --service-cluster-ip-range 10.96.0.0/16
        --disable-admission-plugins ServiceAccount""",
    )
    eventually(lambda: run("kubectl", "get", "--raw", "/readyz"))
    start(
        "kube-controller-manager",
        """--kubeconfig kubeconfig --leader-elect=false --secure-port 0
        --controllers statefulset,disruption,garbagecollector""",
    )


class Upgrades(unittest.TestCase):
    def setUp(self) -> None:
        self.namespace = self._testMethodName.replace("_", "-")[:60].strip("-")
        run("kubectl", "create", "namespace", self.namespace)

    def kubectl(self, *words: str, text: str = "") -> str:
        return run("kubectl", "-n", self.namespace, *words, text=text)

    def get(self, *words: str) -> dict:
        return json.loads(self.kubectl("get", *words, "-o", "json"))

    def helm(self, verb: str, *flags: str) -> str:
        return run("helm", "-n", self.namespace, verb, "etcd", str(CHART), VALUES, *flags)

    def apply(self, *flags: str) -> None:
        self.kubectl("apply", "-f", "-", text=self.helm("template", *flags))

    def uids(self) -> dict[str, str]:
        return {it["metadata"]["name"]: it["metadata"]["uid"] for it in self.get("pods")["items"]}

    def set_ready(self, *members: int, ready: bool = True) -> None:
        since = "2020-01-01T00:00:00Z"
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": since}
        patch = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
        for member in members:
            words = "patch", "pod", f"etcd-{member}", "--subresource=status", "-p", patch
            eventually(lambda words=words: self.kubectl(*words))

    def await_available(self, count: int) -> None:
        def is_counted() -> bool:
            available = self.get("statefulset", "etcd")["status"].get("availableReplicas")
            return available == count == self.get("pdb", "etcd")["status"]["currentHealthy"]

        eventually(is_counted)

    def rollout_steps(self) -> list[dict]:
        return self.get("deployment", "etcd-rollout")["spec"]["template"]["spec"]["initContainers"]

    def run_steps(self, steps: list[dict], until: str = "") -> None:
        """Runs and removes the first steps. The step `until` must block, and stays."""
        pod = self.get("deployment", "etcd-rollout")["spec"]["template"]["spec"]
        account = f"--as=system:serviceaccount:{self.namespace}:{pod['serviceAccountName']}"
        while steps and steps[0]["name"] != until:
            run("kubectl", *steps.pop(0)["args"], account, f"--timeout={PATIENCE}s")
        if until:
            with self.assertRaisesRegex(Failed, "timed out|deadline"):
                run("kubectl", *steps[0]["args"], account, "--timeout=2s")

    def image(self, pod: str) -> str:
        return self.get("pod", pod)["spec"]["containers"][0]["image"]

    def strategy(self) -> dict:
        return self.get("statefulset", "etcd")["spec"]["updateStrategy"]

    def follow(self, refusal: Exception) -> None:
        """Runs the commands that a refusal names."""
        for step in re.findall(r"^  kubectl (.*)", str(refusal), re.M):
            eventually(lambda step=step: run("kubectl", *shlex.split(step)))

    def replaced(self, before: dict[str, str]) -> list[str]:
        now = self.uids()
        return [name for name in before if now.get(name) != before[name]]

    def test_helm_refuses_to_stop_a_second_member(self) -> None:
        self.helm("install")
        self.set_ready(1, 2)
        with self.assertRaisesRegex(Failed, "etcd-0 is not ready, and this upgrade would stop"):
            self.helm("upgrade", CHANGE)
        self.assertNotIn("7s", self.get("configmap", "etcd")["data"]["agent.yaml"])
        self.helm("upgrade", "--set=service.annotations.restarts=nobody")
        self.helm("upgrade", CHANGE, "--set=rollout.guarded=true")
        self.assertEqual(self.strategy(), {"type": "OnDelete"})
        self.set_ready(0)
        before = self.uids()
        self.helm("upgrade", CHANGE)
        eventually(lambda: self.replaced(before) == ["etcd-2"])

    def test_helm_mends_a_failed_upgrade_and_a_cluster_that_is_down(self) -> None:
        self.helm("install")
        self.set_ready(0, 1)
        self.helm("upgrade", CHANGE)
        self.set_ready(0, 1, ready=False)
        self.helm("upgrade", "--set=image.tag=next")
        eventually(lambda: self.image("etcd-2") == "holdfast:next")
        self.kubectl("delete", "pod", "etcd-0")
        eventually(lambda: self.image("etcd-0") == "holdfast:next")
        run("helm", "-n", self.namespace, "uninstall", "etcd")
        eventually(lambda: not self.uids())

    def test_rendered_chart_restarts_members_only_while_all_are_ready(self) -> None:
        self.apply()
        self.set_ready(0, 1, 2)
        self.await_available(3)
        before = self.uids()
        self.run_steps(self.rollout_steps())
        self.assertEqual(self.replaced(before), [])

        self.set_ready(0, ready=False)
        self.await_available(2)
        self.apply(CHANGE)
        steps = self.rollout_steps()
        self.run_steps(steps, until="await-all-before-2")
        self.assertEqual(self.replaced(before), [])
        self.set_ready(0)
        self.run_restart(steps, 2)
        self.assertEqual(self.replaced(before), ["etcd-2"])

        # A member fails in the middle of the upgrade, and is mended with the new template.
        self.set_ready(0, ready=False)
        self.set_ready(2)
        self.await_available(2)
        self.run_steps(steps, until="await-all-before-1")
        self.kubectl("delete", "pod", "etcd-0")
        self.set_ready(0)
        self.run_restart(steps, 1)
        self.set_ready(1)
        mended = self.uids()
        self.run_steps(steps)
        self.assertEqual(self.replaced(mended), [])
        self.assertEqual(self.replaced(before), list(before))

    def run_restart(self, steps: list[dict], member: int) -> None:
        end = [step["name"] for step in steps].index(f"restart-{member}") + 1
        self.run_steps(steps[:end])
        del steps[:end]

    def install_with_default_strategy(self, install: Callable[[str], object]) -> None:
        """As the first chart did, which named no strategy and no revision."""
        earlier = shutil.copytree(CHART, WORK / self.namespace)
        file = earlier / "templates/statefulset.yaml"
        parts = r"  updateStrategy:\n(    .*\n)+|.*holdfast-revision.*\n"
        file.write_text(re.sub(parts, "", file.read_text()))
        install(str(earlier))
        self.assertEqual(self.strategy()["rollingUpdate"], {"partition": 0})

    def test_rendered_chart_takes_over_from_the_default_strategy(self) -> None:
        def install(chart: str) -> None:
            rendered = run("helm", "-n", self.namespace, "template", "etcd", chart, VALUES)
            self.kubectl("apply", "-f", "-", text=rendered)

        self.install_with_default_strategy(install)
        self.apply(CHANGE)
        self.assertEqual(self.strategy(), {"type": "OnDelete"})

    def test_guard_names_its_step_for_the_default_strategy(self) -> None:
        self.install_with_default_strategy(
            lambda chart: run("helm", "-n", self.namespace, "install", "etcd", chart, VALUES)
        )
        with self.assertRaisesRegex(Failed, "needs one change first") as refusal:
            self.helm("upgrade", "--set=rollout.guarded=true")
        self.follow(refusal.exception)
        self.helm("upgrade", "--set=rollout.guarded=true")
        self.assertEqual(self.strategy(), {"type": "OnDelete"})

    def test_larger_volumes_are_refused_with_steps_that_work(self) -> None:
        self.helm("install", "--set=storage.size=1.5Gi,storage.className=growing")
        self.set_ready(0, 1, 2)
        before = self.uids()
        self.helm("upgrade", "--set=storage.size=1.5Gi,storage.className=growing")
        for words, values in ("cannot shrink", "size=1G"), ("its class", "size=1536Mi"):
            self.assertRaisesRegex(Failed, words, self.helm, "upgrade", f"--set=storage.{values}")
        larger = "--set=storage.size=32Gi,storage.className=growing"
        with self.assertRaises(Failed) as refusal:
            self.helm("upgrade", larger, CHANGE)
        self.assertNotIn("7s", self.get("configmap", "etcd")["data"]["agent.yaml"])

        growing = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "a.b"}
        growing |= {"metadata": {"name": "growing"}, "allowVolumeExpansion": True}
        self.kubectl("create", "-f", "-", text=json.dumps(growing))
        claims, bound = [f"data-{name}" for name in before], '{"status": {"phase": "Bound"}}'
        self.kubectl("patch", "pvc", *claims, "--subresource=status", "-p", bound)
        self.follow(refusal.exception)
        self.helm("upgrade", larger)
        self.await_available(3)
        self.assertEqual(self.replaced(before), [])
        sizes = [it["spec"]["resources"]["requests"]["storage"] for it in self.get("pvc")["items"]]
        self.assertEqual(sizes, ["32Gi"] * 3)

    def test_first_installation_from_a_claim_needs_one_member(self) -> None:
        claim = "--set=restoreFrom.claim=old,restoreFrom.file=snapshot.db"
        self.assertRaisesRegex(Failed, "needs replicas=1", self.helm, "install", claim)
        self.helm("install", claim, "--set=replicas=1")
        self.set_ready(0)
        self.helm("upgrade", claim)

    def test_certificates_stay_until_their_secrets_are_deleted(self) -> None:
        def secrets() -> dict[str, dict]:
            found = self.get("secrets", "-l", "app.kubernetes.io/instance=etcd")["items"]
            return {it["metadata"]["name"]: it["data"] for it in found}

        made = "--set=tls.secrets.server=,tls.secrets.peer=,tls.secrets.root="
        self.helm("install", made)
        self.kubectl("delete", "secret", "etcd-json-client")
        old = secrets()
        self.helm("upgrade", made, "--set=auth.enabled=true")
        kept = secrets()
        self.assertEqual(kept.pop("etcd-json-client")["ca.crt"], old["etcd-server"]["ca.crt"])
        self.assertEqual(kept, old)
        self.assertIn("etcd-json-client", run("helm", "-n", self.namespace, "get", "notes", "etcd"))

        self.kubectl("delete", "secret", "-l", "app.kubernetes.io/instance=etcd")
        self.helm("upgrade", made)
        self.assertEqual([name for name, data in old.items() if secrets()[name] == data], [])


if __name__ == "__main__":
    unittest.main()
