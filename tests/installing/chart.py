"""Renders the Helm chart with many values and checks the objects; run by ../installing.sh.

released-chart/ is chart 0.1.0, which is not to be edited. No cluster is involved.
"""

import base64
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CHART = ROOT / "etc/helm/holdfast"
RELEASED = HERE / "released-chart"
HELM, HOLDFAST = os.environ["HELM"], os.environ["HOLDFAST_BIN"]
ROLE = "node-role.kubernetes.io/control-plane"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
EXISTS = {"key": ROLE, "operator": "Exists"}


class Refused(Exception):
    """Helm's error."""


def template(chart, *flags, values="", image="holdfast"):
    # A helm that is built from its module assumes Kubernetes 1.20.
    command = [HELM, "template", "backups", chart, "--kube-version", "1.34.0"]
    command += ["--set", f"image.repository={image}"] * bool(image)
    command += flags
    done = subprocess.run(command, input=values, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refused(done.stderr)
    return done.stdout


def parse(text):
    """The documents of a YAML text. Python has no parser for it, so helm's is used."""
    with tempfile.TemporaryDirectory() as folder:
        chart = Path(folder)
        shutil.copy(CHART / "Chart.yaml", chart)
        (chart / "input").write_text(text)
        (chart / "templates").mkdir()
        (chart / "templates/json.yaml").write_text(
            '{{ range $at, $text := splitList "\\n---\\n" (.Files.Get "input") }}\n'
            "json{{ $at }}: {{ fromYaml $text | toJson | b64enc }}\n{{ end }}"
        )
        found = re.findall(r"^json\d+: (\S+)", template(chart), re.M)
    return [json.loads(base64.b64decode(one)) for one in found]


def read_only_folders(pod):
    """The node's folders that a pod may only read, and where it has them."""
    paths = {one["name"]: one["hostPath"]["path"] for one in pod["volumes"] if "hostPath" in one}
    mounts = [one for one in pod["containers"][0]["volumeMounts"] if one.get("readOnly")]
    return {paths[one["name"]]: one["mountPath"] for one in mounts if one["name"] in paths}


class Release:
    """What a chart makes of these values."""

    def __init__(self, *flags, chart=CHART, **values):
        flags = [*flags, "-f", "-", "--set", "config.vault.url=s3://backups/prod"]
        objects = parse(template(chart, *flags, values=json.dumps(values)))
        self.objects = {one["kind"]: one for one in objects if one}
        self.daemons = self.objects["DaemonSet"]["spec"]
        self.labels = self.daemons["template"]["metadata"]["labels"]
        self.pod = self.daemons["template"]["spec"]
        self.agent = self.pod["containers"][0]
        self.config = self.objects["ConfigMap"]["data"]["agent.yaml"]


class Chart(unittest.TestCase):
    def setUp(self):
        self.work = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.work)

    def copy_of_chart(self):
        return shutil.copytree(CHART, self.work / "chart")

    def assert_agent_takes(self, release):
        file = self.work / "agent.yaml"
        file.write_text(release.config.replace("/etc/holdfast/keys", str(self.work)))
        # The node's certificates and keys are missing here, so the check as a whole fails.
        command = [HOLDFAST, "config", "check", file]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertRegex(done.stdout + done.stderr, "stateDirectory +pass")
        return done.stdout

    def test_vault_address_is_required(self):
        self.assertRaisesRegex(Refused, "set config.vault.url", template, CHART)

    def test_defaults(self):
        release = Release()
        self.assert_agent_takes(release)
        config = parse(release.config)[0]
        self.assertIn("schedule", config["drill"])
        self.assertEqual(config["listen"], "127.0.0.1:9979")
        self.assertEqual(release.pod["dnsPolicy"], "Default")
        self.assertEqual(set(release.objects), {"ConfigMap", "DaemonSet"})
        self.assertNotIn("serviceAccountName", release.pod)

    def test_files_of_nodes_are_stored_only_on_request(self):
        for release in Release(), Release(config={"controlPlane": None}):
            self.assertNotIn("controlPlane", release.config)
            folders = [one["hostPath"]["path"] for one in release.pod["volumes"] if "hostPath" in one]
            self.assertEqual(folders, ["/etc/kubernetes/pki/etcd", "/var/lib/holdfast"])
        with self.assertRaisesRegex(Refused, "needs controlPlane.enabled"):
            Release(config={"controlPlane": {"paths": ["/etc/haproxy"]}})

    def test_installation_examples_store_the_files_of_nodes(self):
        # The static pod needs the same folders.
        pod = parse((ROOT / "etc/kubernetes/holdfast-agent.yaml").read_text())[0]["spec"]
        expected = read_only_folders(pod)
        self.assertEqual(list(expected), list(expected.values()))
        del expected["/etc/holdfast"]
        reused = self.copy_of_chart()
        shutil.copy(RELEASED / "values.yaml", reused)
        for page in ROOT / "docs/guide/kubernetes.md", CHART / "values.yaml":
            text = re.sub(r"\\\n#?", "", page.read_text())
            flags = shlex.split(re.search(r"helm install \S+ \S+ (--.*)", text)[1])
            for chart in CHART, reused:
                release = Release(*flags, chart=chart)
                self.assertEqual(parse(release.config)[0]["controlPlane"], {"root": "/host"})
                folders = read_only_folders(release.pod)
                del folders["/etc/kubernetes/pki/etcd"]
                self.assertEqual(folders, {path: f"/host{path}" for path in expected})

    def test_agent_finds_the_files_of_the_node_in_its_mounts(self):
        values = {"enabled": True, "mounts": ["/etc/rancher", "/var/lib/rancher/k3s/server"]}
        section = {"paths": ["/etc/rancher/mine"], "node": "cp1"}
        release = Release(controlPlane=values, config={"controlPlane": section})
        folders = read_only_folders(release.pod)
        for folder, name in zip(values["mounts"], ["mine", "token"]):
            inside = Path(f"{self.work}{folders[folder]}")
            inside.mkdir(parents=True)
            (inside / name).write_text("text")
        release.config = release.config.replace("root: /host", f"root: {self.work}/host")
        # The third is agent.yaml.
        self.assertRegex(self.assert_agent_takes(release), "controlPlane +pass +3 files of cp1")

    def test_drills_can_be_switched_off(self):
        release = Release(config={"drill": None})
        self.assertIn("drill: null", release.config)
        self.assert_agent_takes(release)

    def test_locks_and_hooks_reach_the_agent(self):
        for name in "slack-url", "heartbeat-url":
            (self.work / name).write_text("https://hooks.invalid/secret\n")
        hooks = {
            "receivers": [{"format": "slack", "urlFile": "/etc/holdfast/keys/slack-url"}],
            "heartbeat": {"urlFile": "/etc/holdfast/keys/heartbeat-url"},
        }
        release = Release(config={"vault": {"objectLock": {"period": "30d"}}, "hooks": hooks})
        config = parse(release.config)[0]
        self.assertEqual(config["hooks"], hooks)
        self.assertEqual(config["vault"]["objectLock"], {"period": "30d"})
        self.assert_agent_takes(release)
        keys = next(one for one in release.pod["volumes"] if one["name"] == "keys")
        self.assertNotIn("items", keys["secret"], "each key of the Secret must become a file")

    def test_empty_selector_value_accepts_any_value(self):
        pod = Release(nodeSelector={"disk": "ssd", "backup": False}).pod
        self.assertEqual(pod["nodeSelector"], {"disk": "ssd", "backup": "false"})
        terms = [{"matchExpressions": [EXISTS]}]
        required = {REQUIRED: {"nodeSelectorTerms": terms}}
        self.assertEqual(pod["affinity"], {"nodeAffinity": required})

    def test_selector_can_be_replaced(self):
        pod = Release(nodeSelector={ROLE: None, "etcd": "true"}).pod
        self.assertEqual(pod["nodeSelector"], {"etcd": "true"})
        self.assertNotIn("affinity", pod)

    def test_each_term_of_an_affinity_needs_the_label(self):
        zone = {"key": "zone", "operator": "In", "values": ["a"]}
        name = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["cp1"]}]}
        preferred = [{"weight": 1, "preference": name}]

        def affinity(*terms):
            node = {REQUIRED: {"nodeSelectorTerms": list(terms)}}
            node["preferredDuringSchedulingIgnoredDuringExecution"] = preferred
            return {"nodeAffinity": node, "podAntiAffinity": {REQUIRED: [{"topologyKey": "rack"}]}}

        given = affinity({"matchExpressions": [zone]}, name)
        both = affinity(
            {"matchExpressions": [zone, EXISTS]}, {**name, "matchExpressions": [EXISTS]}
        )
        self.assertEqual(Release(affinity=given).pod["affinity"], both)
        self.assertEqual(Release(affinity=given, nodeSelector=None).pod["affinity"], given)

    def test_probe_and_port_follow_the_listen_address(self):
        hosts = {"0.0.0.0": "127.0.0.1", "": "127.0.0.1", "[::]": "::1", "10.0.0.1": "10.0.0.1"}
        for listen, host in hosts.items():
            agent = Release(config={"listen": f"{listen}:9100"}).agent
            self.assertEqual(agent["ports"], [{"name": "metrics", "containerPort": 9100}])
            probe = {"host": host, "path": "/livez", "port": 9100}
            self.assertEqual(agent["livenessProbe"]["httpGet"], probe)
        self.assertFalse({"ports", "livenessProbe"} & set(Release(config={"listen": None}).agent))

    def test_pod_monitor_finds_the_pods_under_the_job_of_the_rules(self):
        values = {"enabled": True, "interval": "30s", "labels": {"release": "prometheus"}}
        release = Release(podMonitor=values, config={"listen": "0.0.0.0:9979"})
        monitor = release.objects["PodMonitor"]
        self.assertEqual(monitor["metadata"]["labels"]["release"], "prometheus")
        self.assertEqual(monitor["spec"]["selector"], release.daemons["selector"])
        self.assertEqual(release.labels[monitor["spec"]["jobLabel"]], "holdfast")
        endpoint = {"port": release.agent["ports"][0]["name"], "interval": "30s"}
        self.assertEqual(monitor["spec"]["podMetricsEndpoints"], [endpoint])

    def test_pod_monitor_needs_an_address_that_it_reaches(self):
        for listen in "127.0.0.1:9979", "localhost:9979", "[::1]:9979", None:
            with self.assertRaisesRegex(Refused, "set config.listen"):
                Release(podMonitor={"enabled": True}, config={"listen": listen})

    def test_cluster_dns_is_used_when_it_is_needed(self):
        cluster = "ClusterFirstWithHostNet"
        service = {"hooks": {"url": "http://pager.monitoring.svc:8080/"}}
        self.assertEqual(Release(dnsPolicy=cluster).pod["dnsPolicy"], cluster)
        self.assertEqual(Release(config=service).pod["dnsPolicy"], cluster)
        self.assertEqual(Release(config=service, dnsPolicy="Default").pod["dnsPolicy"], "Default")

    def test_service_account(self):
        role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/backup"}
        for name, expected in ("", "backups-agent"), ("mine", "mine"):
            release = Release(serviceAccount={"create": True, "name": name, "annotations": role})
            account = release.objects["ServiceAccount"]["metadata"]
            self.assertEqual((account["name"], account["annotations"]), (expected, role))
            self.assertEqual(release.pod["serviceAccountName"], expected)
        release = Release(serviceAccount={"name": "theirs"})
        self.assertEqual(release.pod["serviceAccountName"], "theirs")
        self.assertNotIn("ServiceAccount", release.objects)
        with self.assertRaisesRegex(Refused, "need serviceAccount.create"):
            Release(serviceAccount={"annotations": role})

    def test_pod_labels_are_texts_and_leave_the_selector_alone(self):
        use = "azure.workload.identity/use"
        release = Release(podLabels={use: True, "app.kubernetes.io/name": "other"})
        selected = release.daemons["selector"]["matchLabels"]
        self.assertEqual(release.labels, {**selected, use: "true"})

    def test_extra_variables_and_volumes(self):
        env = [{"name": "AWS_REGION", "value": "eu-west-1"}]
        volumes = [{"name": "kms", "hostPath": {"path": "/var/run/kms"}}]
        mounts = [{"name": "kms", "mountPath": "/var/run/kms"}]
        plain = Release()
        release = Release(
            extraEnv=env, extraVolumes=volumes, extraVolumeMounts=mounts, credentialsSecret="s3"
        )
        self.assertEqual(release.agent["env"], env)
        self.assertEqual(release.agent["envFrom"], [{"secretRef": {"name": "s3"}}])
        self.assertEqual(release.pod["volumes"], plain.pod["volumes"] + volumes)
        self.assertEqual(release.agent["volumeMounts"], plain.agent["volumeMounts"] + mounts)

    def test_both_charts_ask_for_an_image(self):
        for chart in CHART, CHART.with_name("holdfast-etcd"):
            with self.assertRaisesRegex(Refused, "set image.repository: no registry has"):
                template(chart, "--set", "config.vault.url=s3://backups/prod", image="")

    def test_the_image_of_the_etcd_chart_is_a_name(self):
        chart = CHART.with_name("holdfast-etcd")
        values = "tls.enabled=false,config.vault.url=s3://backups/prod,image.repository="
        self.assertIn('"example.com:5000/a_b:', template(chart, "--set", values + "example.com:5000/a_b"))
        with self.assertRaisesRegex(Refused, "repository"):
            template(chart, "--set", values + 'a" b')

    def test_command_of_the_notes_makes_a_vault(self):
        # `helm template` leaves the notes out.
        chart = self.copy_of_chart()
        shutil.copy(chart / "templates/NOTES.txt", chart / "notes")
        shown = 'notes: {{ tpl (.Files.Get "notes") . | toJson }}'
        (chart / "templates/notes.yaml").write_text(shown)
        address = f"config.vault.url=file://{self.work}/vault"
        notes = parse(template(chart, "--set", address, "-s", "templates/notes.yaml"))[0]["notes"]
        words = shlex.split(re.search("holdfast (vault init .*)", notes)[1])
        keys = (CHART.parents[1] / "encryption.yaml").read_text()
        secret = base64.b64encode(os.urandom(32)).decode()
        file = self.work / "encryption.yaml"
        file.touch(0o600)
        file.write_text(re.sub("secret: .*", f"secret: {secret}", keys))
        done = subprocess.run([HOLDFAST, *words], cwd=self.work, capture_output=True, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_value_lets_the_agent_read_the_certificates_of_another_user(self):
        capabilities = {"drop": ["ALL"], "add": ["DAC_OVERRIDE"]}
        context = Release(securityContext={"capabilities": capabilities}).agent["securityContext"]
        self.assertEqual(context, Release().agent["securityContext"] | {"capabilities": capabilities})

    def test_released_values_give_the_same_objects(self):
        # `helm upgrade --reuse-values` puts the old chart's values in the place of the new one's.
        reused = self.copy_of_chart()
        shutil.copy(RELEASED / "values.yaml", reused)
        changed = {
            "config": {"listen": "[::1]:9100", "drill": {"schedule": "@weekly"}},
            "credentialsSecret": "s3",
            "image": {"tag": "mine", "pullSecrets": [{"name": "registry"}]},
            "nodeSelector": {ROLE: "true", "backup": ""},
            "podAnnotations": {"team": "ops"},
        }
        for values, chart in ({}, reused), (changed, reused), (changed, CHART):
            old = Release(chart=RELEASED, **values)
            new = Release("-f", RELEASED / "values.yaml", chart=chart, **values)
            # The intended differences: version, port's name, `Exists`, and default of dnsPolicy.
            old.agent["image"] = old.agent["image"].replace("0.1.0", new.agent["image"][9:])
            del new.agent["ports"]
            [term] = new.pod.pop("affinity")["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]
            for one in term["matchExpressions"]:
                new.pod.setdefault("nodeSelector", {})[one["key"]] = ""
            if chart == CHART:
                old.pod["dnsPolicy"] = "Default"
            # Values without drills keep them off.
            if not values:
                self.assertEqual(new.config, "drill: null\n" + old.config)
                for release in old, new:
                    del release.objects["ConfigMap"]["data"]
                    del release.objects["DaemonSet"]["spec"]["template"]["metadata"]["annotations"]
            self.assertEqual(new.objects, old.objects)


if __name__ == "__main__":
    unittest.main()
