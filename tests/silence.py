#!/usr/bin/env python3
"""Runs each command while a store, a replica, a member, a KMS or an agent accepts connections and stays silent.

Each must end, or say what it waits for. The commands get a network, an /etc and a /var/lib of their own.
HOLDFAST_BIN names the binary. Exit code 77: this machine has no namespaces.
"""

import argparse
import base64
import concurrent.futures
import contextlib
import os
import pathlib
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

REPOSITORY = pathlib.Path(__file__).resolve().parent.parent
HOLDFAST = os.path.abspath(os.environ.get("HOLDFAST_BIN", REPOSITORY / "target/debug/holdfast"))
ETCD, SILENT = "http://127.0.0.1:2379", "http://127.0.0.1:9100"
PARTIES = ["store", "replica", "member", "kms", "agent"]
# ETCD, VAULT and KEYS stand for the party's.
COMMANDS = """backup; setup VAULT --keys KEYS; agent --reload; config init --config new.yaml --to VAULT --keys KEYS --endpoints ETCD
config check --connect; status; snapshots; drill; drills; doctor; top; reclaim --yes; get /a; ls /; diff 1 now; log /a; deleted /
revert /a --revision 1 --dry-run; kube get pods; kube log pod/a; kube diff 1 now; kube deleted; kube undelete namespace/a --dry-run
kube revert pod/a --dry-run; kube serve -- true; files ls; files extract out; files diff; files restore --time now --dry-run; files forget a
recover --dry-run; restore --data-dir data; salvage ../etcd --from VAULT --keys KEYS; undo --data-dir none
grow --endpoints ETCD --add b=http://127.0.0.1:2390 --dry-run; join --endpoints ETCD --name b --peer-url http://127.0.0.1:2390 --dry-run
vault init VAULT --keys KEYS; vault check; vault prune; vault pack; vault stats; vault pin 1 --reason a; vault unpin 1; vault keys; vault rewrap
vault export --to out.db; vault copy --to copy; store doctor VAULT; fleet VAULT --keys KEYS
member status; member recover; member join; member leave; member clean; member forget-vault
ctl --endpoints ETCD get a; ctl --endpoints ETCD defrag --cluster --command-timeout=10m; ctl --endpoints ETCD snapshot save out.db"""
# These go on without end, so they are run only against what they need at once.
SERVERS = {
    "agent": ["store", "replica", "member", "kms"],
    "console VAULT --keys KEYS --listen 127.0.0.1:0": ["store", "kms"],
    "run --name a --data-dir run --initial-cluster a=http://127.0.0.1:2480 --listen-client-urls http://127.0.0.1:2479": ["store"],
    "ctl --endpoints ETCD watch a": ["member"],
}
ASK_NOBODY = ["generate", "vault recovery-key"]
KEYS = """apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: ["*.*"], providers: [%s]}]
"""
SECRET = "{aesgcm: {keys: [{name: one, secret: '%s'}]}}" % base64.b64encode(bytes(range(32))).decode()


def commands(party):
    return re.split("; |\n", COMMANDS) + [command for command, parties in SERVERS.items() if party in parties]


def untested():
    examples = re.findall(r"(?m)^holdfast (.*)", (REPOSITORY / "src/cli/help/examples.txt").read_text())
    name = lambda line: line.split()[:2 if line.split()[0] in ("vault", "kube", "files", "member", "config") else 1]
    known = [name(line) for line in [*commands(None), *SERVERS, *ASK_NOBODY]]
    return [line for line in examples if name(line) not in known]


class Scene:
    def __init__(self, folder, party, stack):
        self.folder, self.party, self.stack = folder, party, stack
        self.names = {"ETCD": SILENT if party == "member" else ETCD, "VAULT": "s3://backups/a" if party == "store" else None,
                      "KEYS": str(folder / ("kms.yaml" if party == "kms" else "keys.yaml"))}

    def start(self, command, name):
        """In a folder with a copy of the vault. They share a state directory only to meet the silent agent."""
        shutil.copytree(self.folder / "vault", (home := self.folder / f"{self.party}-{name}") / "vault")
        names = {**self.names, "VAULT": self.names["VAULT"] or str(home / "vault")}
        (home / "agent.yaml").write_text(
            f"etcd: {{endpoints: ['{names['ETCD']}']}}\nlisten: null\n"
            f"stateDirectory: {self.folder / 'state' if self.party == 'agent' else home / 'state'}\n"
            f"vault: {{url: '{names['VAULT']}', encryptionConfig: {names['KEYS']}, "
            f"replicas: {['s3://backups/b'] * (self.party == 'replica')}}}\n")
        variables = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home), "HOLDFAST_CONFIG": str(home / "agent.yaml"),
                     "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "a-long-secret", "AWS_ENDPOINT_URL": SILENT}
        return spawn(self.stack, [names.get(word, word) for word in shlex.split(command)], cwd=home, env=variables,
                     stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def judge(self, number, command, seconds):
        """What is wrong, or else after how many seconds it has ended or spoken."""
        process, began, text = self.start(command, number), time.monotonic(), b""
        try:
            while select.select([process.stdout], [], [], max(0, began + seconds - time.monotonic()))[0]:
                text += (more := os.read(process.stdout.fileno(), 65536))
                if not more and (process.wait() < 0 or b"Usage:" in text or b"panicked" in text):
                    break
                if not more or re.search(rb"[Ww]aiting for|waits for", text):
                    return time.monotonic() - began
            return f"{command}, with a silent {self.party}: {text.decode()[-600:] or 'no word'}"
        finally:
            process.kill()


def spawn(stack, arguments, **options):
    process = stack.enter_context(subprocess.Popen([HOLDFAST, *arguments], stdin=subprocess.DEVNULL, **options))
    stack.callback(process.kill)
    return process


def until(condition):
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end, "the scene cannot be set up"
        time.sleep(0.1)


def set_up(folder, stack):
    def succeeds(*arguments):
        return not subprocess.run([HOLDFAST, *arguments], cwd=folder, env={"HOME": str(folder)}, capture_output=True, check=False).returncode

    for name in ("etc", "var/lib", "run", "usr/local/bin"):
        (empty := folder / "machine" / name).mkdir(parents=True)
        if name == "etc":
            for file in ("passwd", "group", "hosts"):
                shutil.copy(f"/etc/{file}", empty)
            shutil.copytree("/etc/ssl/certs", empty / "ssl/certs", symlinks=True)
        if not HOLDFAST.startswith(f"/{name}/"):
            subprocess.run(["mount", "--bind", empty, f"/{name}"], check=True)
    plugin = f"{{kms: {{apiVersion: v2, name: a, endpoint: 'unix://{folder}/kms.sock', timeout: 5m}}}}"
    (folder / "keys.yaml").write_text(KEYS % SECRET)
    (folder / "kms.yaml").write_text(KEYS % f"{plugin}, {SECRET}")
    spawn(stack, ["server", "--data-dir=etcd"], cwd=folder, stderr=subprocess.DEVNULL)
    until(lambda: succeeds("ctl", "put", "/a", "1"))
    assert succeeds("backup", "--endpoints", ETCD, "--to", "vault", "--keys", "keys.yaml", "--init")
    agent = Scene(folder, "agent", stack).start("agent", "itself")
    until((folder / "state/agent.sock").exists)
    agent.send_signal(signal.SIGSTOP)
    # The kernel accepts the connections.
    stack.enter_context(socket.create_server(("127.0.0.1", 9100), backlog=4096))
    for path in ("kms.sock", "state/member.sock"):
        stack.enter_context(socket.create_server(str(folder / path), family=socket.AF_UNIX, backlog=4096))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=15, help="how long a command may be silent")
    parser.add_argument("--at-once", type=int, default=12, help="how many commands run side by side")
    parser.add_argument("--parties", nargs="+", choices=PARTIES, default=PARTIES)
    options = parser.parse_args()
    if not os.environ.get("SILENCE_INSIDE"):
        inside = ["unshare", "-rnmpf", "--mount-proc", "--kill-child"]
        if subprocess.run([*inside, "true"], check=False).returncode:
            return 77
        os.execvpe("unshare", [*inside, sys.executable, *sys.argv], {**os.environ, "SILENCE_INSIDE": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.umask(0o077)
    failures = [f"{line}: no command of this test is like it" for line in untested()]
    with tempfile.TemporaryDirectory(prefix="holdfast-silence-") as folder, contextlib.ExitStack() as stack:
        set_up(pathlib.Path(folder), stack)
        with concurrent.futures.ThreadPoolExecutor(options.at_once) as pool:
            runs = {party: [pool.submit(Scene(pathlib.Path(folder), party, stack).judge, number, command, options.seconds)
                            for number, command in enumerate(commands(party))] for party in options.parties}
        for party, results in runs.items():
            results = [result.result() for result in results]
            times = [result for result in results if isinstance(result, float)]
            failures += [result for result in results if isinstance(result, str)]
            print(f"a silent {party}: {len(times)} of {len(results)} commands have ended or spoken, the last after {max(times):.0f} s")
    return "\n".join(f"FAILED: {failure}" for failure in failures) or 0


if __name__ == "__main__":
    sys.exit(main())
