"""Renders the chart holdfast-etcd with many values; run by ../installing.sh.

No cluster is involved. etcd_upgrades.py and ../recovery/appliance.py test what needs one.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from chart import HOLDFAST, REQUIRED, ROOT, Refused, parse, template

CHART = ROOT / "etc/helm/holdfast-etcd"
NAME = "backups-etcd"
DOMAIN = f"{NAME}-members.shop.svc.cluster.local"
GIVEN = {"server": "my-server", "peer": "my-peer", "root": "my-root"}


class Release:
    """What the chart makes of these values. Making keys is slow, so by default they are given."""

    def __init__(self, chart: Path = CHART, **values: object) -> None:
        flags = ["-n", "shop", "-f", "-", "--set", "config.vault.url=s3://backups/shop"]
        text = template(chart, *flags, values=json.dumps({"tls": {"secrets": GIVEN}, **values}))
        self.objects = {
            one["kind"] + one["metadata"]["name"].removeprefix(NAME): one
            for one in parse(text)
            if one
        }
        self.members = self.objects["StatefulSet"]["spec"]
        self.pod = self.members["template"]["spec"]
        self.container = self.pod["containers"][0]
        self.flags = dict(flag[2:].split("=", 1) for flag in self.container["args"][1:])
        self.variables = {one["name"]: one.get("value") for one in self.container["env"]}
        self.config_text = self.objects["ConfigMap"]["data"]["agent.yaml"]
        volumes = {one["name"]: one for one in self.pod["volumes"]}
        mounts = self.container["volumeMounts"]
        self.mounts = {one["mountPath"]: volumes.get(one["name"], {}) for one in mounts}

    def config(self) -> dict:
        return parse(self.config_text)[0]

    def secrets(self) -> dict[str, str]:
        return {at: it["secret"]["secretName"] for at, it in self.mounts.items() if "secret" in it}


class EtcdChart(unittest.TestCase):
    default: Release
    work: Path

    @classmethod
    def setUpClass(cls) -> None:
        """Lays out the files of a pod."""
        cls.work = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.work)
        # With its checks, the chart makes certificates only on a cluster.
        chart = shutil.copytree(CHART, cls.work / "chart", ignore=shutil.ignore_patterns("checks.yaml"))
        cls.default = Release(chart, tls={"extraNames": ["etcd.example.com"]})
        for role in *GIVEN, "client", "json-client":
            (cls.work / role).mkdir()
            for name, data in cls.default.objects[f"Secret-{role}"]["data"].items():
                (cls.work / role / name).write_bytes(base64.b64decode(data))
        secret = f"secret: {base64.b64encode(os.urandom(32)).decode()}"
        keys = re.sub("secret: .*", secret, (ROOT / "etc/encryption.yaml").read_text())
        (cls.work / "encryption.yaml").write_text(keys)
        (cls.work / "root-password").write_text("sesame")

    def assert_runs(self, config: str, *words: str) -> None:
        for path in "/etc/tls/", "/data/", "/restore/", "s3://backups/":
            config = config.replace(path, f"{self.work}/")
        file = self.work / "agent.yaml"
        file.write_text(config.replace("0.0.0.0:9979", "127.0.0.1:0"))
        command = [HOLDFAST, *words, "--config", str(file)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def assert_agent_takes(self, release: Release) -> None:
        self.assert_runs(release.config_text, "config", "check")

    def is_valid(self, role: str, judge: str, *flags: str) -> bool:
        command = ["openssl", "verify", "-CAfile", f"{judge}/ca.crt", *flags, f"{role}/tls.crt"]
        done = subprocess.run(command, cwd=self.work, capture_output=True, check=False)
        return done.returncode == 0

    def test_defaults(self) -> None:
        self.assert_agent_takes(self.default)
        config = self.default.config()
        self.assertEqual(config["run"], {"installation": "shop/backups", "recovery": "automatic"})
        self.assertLessEqual({"drill", "revisionLog"}, set(config))
        self.assertEqual(self.default.members["replicas"], 3)
        self.assertEqual(self.default.flags["client-cert-auth"], "true")
        self.assertEqual(self.default.secrets(), {f"/etc/tls/{it}": f"{NAME}-{it}" for it in GIVEN})

    def test_chart_and_compose_name_the_image_of_this_version(self) -> None:
        version = subprocess.check_output([HOLDFAST, "--version"], text=True).split()[1]
        self.assertEqual(self.default.container["image"], f"holdfast:{version}")
        self.assertIn(f"holdfast:{version}}}", (ROOT / "etc/compose/compose.yaml").read_text())

    def test_only_members_find_pods_that_are_not_ready(self) -> None:
        objects = self.default.objects
        self.assertEqual(self.default.members["podManagementPolicy"], "Parallel")
        self.assertEqual(self.default.members["serviceName"], f"{NAME}-members")
        self.assertTrue(objects["Service-members"]["spec"]["publishNotReadyAddresses"])
        self.assertNotIn("publishNotReadyAddresses", objects["Service"]["spec"])

    def test_members_and_budget_follow_the_replicas(self) -> None:
        for count in 1, 5:
            release = Release(replicas=count)
            members = [f"{NAME}-{at}=https://{NAME}-{at}.{DOMAIN}:2380" for at in range(count)]
            self.assertEqual(release.flags["initial-cluster"].split(","), members)
            self.assertEqual("PodDisruptionBudget" in release.objects, count > 1)

    def test_certificates_cover_the_service_and_later_members(self) -> None:
        fifth = f"{NAME}-4.{DOMAIN}"
        for name in fifth, "localhost", f"{NAME}.shop.svc", "etcd.example.com":
            self.assertTrue(self.is_valid("server", "client", "-verify_hostname", name), name)
        for name in fifth, self.default.flags["peer-cert-allowed-hostname"]:
            self.assertTrue(self.is_valid("peer", "peer", "-verify_hostname", name), name)

    def test_clients_do_not_pass_as_peers(self) -> None:
        self.assertEqual(self.default.flags["peer-trusted-ca-file"], "/etc/tls/peer/ca.crt")
        for role in "client", "json-client", "root":
            self.assertTrue(self.is_valid(role, "server", "-purpose", "sslclient"))
            self.assertFalse(self.is_valid(role, "peer"))

    def test_only_the_certificate_for_the_json_api_has_no_common_name(self) -> None:
        for role, subject in ("client", "CN=client"), ("json-client", ""):
            command = ["openssl", "x509", "-noout", "-subject", "-in", f"{role}/tls.crt"]
            said = subprocess.check_output(command, cwd=self.work, text=True)
            self.assertEqual("".join(said.split()), f"subject={subject}")

    def test_given_certificates_replace_those_of_the_chart(self) -> None:
        release = Release()
        self.assertEqual(release.secrets(), {f"/etc/tls/{it}": GIVEN[it] for it in GIVEN})
        self.assertNotIn("Secret", [one["kind"] for one in release.objects.values()])

    def test_root_logs_in_by_certificate_or_else_by_password(self) -> None:
        without_certificate = {"secrets": {**GIVEN, "root": ""}, "clientCertificates": False}
        cases = ({"secrets": GIVEN}, False), (without_certificate, True), ({"enabled": False}, True)
        for tls, by_password in cases:
            release = Release(tls=tls, auth={"enabled": True})
            self.assert_agent_takes(release)
            self.assertIn("rootPasswordFile", release.config_text)
            self.assertEqual("user: root" in release.config_text, by_password)
            self.assertEqual("ETCDCTL_PASSWORD" in release.variables, by_password)
            self.assertEqual("trusted-ca-file" not in release.flags, by_password)
            named = re.findall(r"(/etc/tls/\w+)/", release.config_text + str(release.container))
            self.assertEqual(set(named), set(release.secrets()))

    def test_job_makes_the_vault_and_can_run_again(self) -> None:
        job = self.default.objects["Job-vault"]
        self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "pre-install")
        pod = job["spec"]["template"]
        config = pod["metadata"]["annotations"]["holdfast/config"].replace("/etc/tls/", "missing/")
        for _ in range(2):
            self.assert_runs(config, *pod["spec"]["containers"][0]["args"])
        self.assertTrue(any((self.work / "shop").iterdir()))
        selector = self.default.objects["Service"]["spec"]["selector"]
        self.assertFalse(selector.items() <= pod["metadata"]["labels"].items())
        self.assertNotIn("Job-vault", Release(createVault=False).objects)

    def test_job_and_members_reach_the_store_alike(self) -> None:
        variable, volume = {"name": "AWS_REGION", "value": "eu"}, {"name": "kms", "emptyDir": {}}
        mount = {"name": "kms", "mountPath": "/run/kms"}
        release = Release(
            serviceAccount={"name": "mine"},
            podLabels={"identity": True, "app.kubernetes.io/name": "other"},
            extraEnv=[variable],
            extraVolumes=[volume],
            extraVolumeMounts=[mount],
        )
        for owner in "StatefulSet", "Job-vault":
            pod = release.objects[owner]["spec"]["template"]
            self.assertEqual(pod["metadata"]["labels"]["identity"], "true")
            self.assertEqual(pod["metadata"]["labels"]["app.kubernetes.io/name"], "holdfast-etcd")
            self.assertEqual(pod["spec"]["serviceAccountName"], "mine")
            self.assertIn(volume, pod["spec"]["volumes"])
            self.assertIn(variable, pod["spec"]["containers"][0]["env"])
            self.assertIn(mount, pod["spec"]["containers"][0]["volumeMounts"])

    def test_restore_from_a_vault_or_a_file(self) -> None:
        vault = {"url": "s3://backups/old", "encryptionConfig": "encryption.yaml", "clusterId": "a"}
        file = {"claim": "old", "file": "snapshot.db"}
        for given, expected in (vault, vault), (file, {"file": "/restore/snapshot.db"}):
            release = Release(restoreFrom=given, replicas=1)
            self.assertEqual(release.config()["run"]["restoreFrom"], expected)
            self.assertEqual("/restore" in release.mounts, given is file)
            self.assert_agent_takes(release)

    def test_cluster_grows_after_a_restore_from_a_claim(self) -> None:
        release = Release(restoreFrom={"claim": "old", "file": "snapshot.db"}, replicas=3)
        self.assertNotIn("/restore", release.mounts)

    def test_rendered_chart_leaves_restarts_to_its_rollout(self) -> None:
        self.assertEqual(self.default.members["updateStrategy"]["type"], "OnDelete")
        self.assertIn("Deployment-rollout", self.default.objects)
        single = Release(replicas=1)
        self.assertEqual(single.members["updateStrategy"]["type"], "RollingUpdate")
        self.assertNotIn("Deployment-rollout", single.objects)

    def test_server_comes_from_the_image_of_the_operator(self) -> None:
        self.assertNotIn("initContainers", self.default.pod)
        release = Release(server={"image": "etcd:v3.6.14", "path": "/bin/etcd"})
        ours, theirs = release.pod["initContainers"]
        self.assertEqual(ours["image"], release.container["image"])
        self.assertEqual(theirs["image"], "etcd:v3.6.14")
        self.assertIn(2382, [one["containerPort"] for one in release.container["ports"]])

        pod = self.work / "pod"
        (pod / "bin").mkdir(parents=True)
        (pod / "bin/etcd").write_text("#!/bin/sh\necho upstream\n")
        for container in ours, theirs:
            for mount in container["volumeMounts"]:
                Path(f"{pod}{mount['mountPath']}").mkdir(exist_ok=True)
            words = container.get("command", []) + container["args"]
            words = [f"{pod}{word}" if word.startswith("/") else word for word in words]
            subprocess.run([HOLDFAST] * (container is ours) + words, check=True)
        server = Path(release.config()["run"]["serverBinary"])
        self.assertEqual(release.mounts[str(server.parent)]["name"], mount["name"])
        self.assertEqual(subprocess.check_output([f"{pod}{server}"]), b"upstream\n")

    def test_changed_configuration_reaches_the_agent_and_restarts_the_members(self) -> None:
        run = {"recovery": "ask", "maxAge": "1h", "installation": "moved"}
        release = Release(config={"run": run, "drill": None, "etcd": {"dialTimeout": "9s"}})
        self.assert_agent_takes(release)
        self.assertEqual(release.config()["run"], run)
        self.assertIn("drill: null", release.config_text)
        old, new = (it.members["template"]["metadata"] for it in (self.default, release))
        self.assertNotEqual(old, new)

    def test_large_number_in_a_flag_keeps_its_digits(self) -> None:
        release = Release(flags={"quota-backend-bytes": 8 << 30})
        self.assertEqual(release.flags["quota-backend-bytes"], "8589934592")

    def test_spreading_can_be_required_or_replaced(self) -> None:
        self.assertNotIn(REQUIRED, self.default.pod["affinity"]["podAntiAffinity"])
        [term] = Release(spread="required").pod["affinity"]["podAntiAffinity"][REQUIRED]
        self.assertEqual(term["labelSelector"], self.default.members["selector"])
        mine = {"podAntiAffinity": {REQUIRED: [{"topologyKey": "rack"}]}}
        self.assertEqual(Release(affinity=mine).pod["affinity"], mine)

    def test_pod_monitor_uses_the_jobs_of_the_rules(self) -> None:
        release = Release(podMonitor={"enabled": True})
        ports = {one["name"]: one["containerPort"] for one in release.container["ports"]}
        pages = {
            one["relabelings"][0]["replacement"]: f"{ports[one['port']]}{one['path']}"
            for one in release.objects["PodMonitor"]["spec"]["podMetricsEndpoints"]
        }
        expected = {"etcd": "2381/metrics", "holdfast": "9979/metrics"}
        self.assertEqual(pages, {**expected, "member": "2381/holdfast/metrics"})

    def test_wrong_values_are_refused(self) -> None:
        self.assertRaisesRegex(Refused, "set config.vault.url", template, CHART)
        cases: dict[str, dict] = {
            "replicas": {"replicas": 2},
            "replicaCount": {"replicaCount": 3},
            "recovery": {"config": {"run": {"recovery": "never"}}},
            "remove config.listen": {"config": {"listen": ":1"}},
            "remove flags.data-dir": {"flags": {"data-dir": "/tmp"}},
            "set tls.secrets.peer": {"tls": {"secrets": {"server": "mine"}}},
            "would have new CAs": {"tls": {}},
            "set server.image or": {
                "server": {"image": "etcd"},
                "config": {"run": {"serverBinary": "/etcd"}},
            },
            "not both": {"restoreFrom": {"url": "/vault", "file": "snapshot.db"}},
            "restoreFrom": {"restoreFrom": {"claim": "old"}},
        }
        for words, values in cases.items():
            with self.subTest(words), self.assertRaisesRegex(Refused, words):
                Release(**values)


if __name__ == "__main__":
    unittest.main()
