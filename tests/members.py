#!/usr/bin/env python3
"""Draws how three members of upstream's etcd are addressed, and judges `doctor`, `ctl defrag`, `reclaim` and `recover`.

A command acts on each member once, or it names those that it has not reached and exits with another code than 0. The
members' own metrics count the defragmentations. nginx balances requests, and etcd brings its gRPC proxy.

HOLDFAST_BIN names the binary. Exit code 77: this machine has no network namespaces.
"""

import argparse
import base64
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).with_name("salvage")))
from etcd import PEERS
from machine import SYSTEMCTL

HOLDFAST = os.path.abspath(os.environ.get("HOLDFAST_BIN", pathlib.Path(__file__).parent.parent / "target/debug/holdfast"))
PORT, HIDDEN_PORT, FRONT = 22379, 32379, "10.9.0.9"
VOTERS, LEARNER, MOVED = (1, 2, 3), 4, 5
SHARED = f"http://{FRONT}:{PORT}"
ADVERTISED = {"own URLs": "OWN", "a shared URL first": f"{SHARED},OWN", "a shared URL last": f"OWN,{SHARED}",
              "only a shared URL": SHARED, "0.0.0.0": f"http://0.0.0.0:{PORT}", "localhost": f"http://localhost:{PORT}"}
FRONTS = ["a TCP balancer", "a balancer of requests", "the gRPC proxy"]
KEYS = """apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: ["*.*"], providers: [{aesgcm: {keys: [{name: one, secret: "%s"}]}}]}]
""" % base64.b64encode(bytes(range(32))).decode()
NGINX = """user root; daemon off; master_process off; pid nginx.pid; events {}
http { access_log off; client_max_body_size 0; %s
  upstream etcd { %s } server { listen %s:%d http2; location / { grpc_pass grpc://etcd; } } }"""


def until(what, condition):
    end = time.monotonic() + 120
    while True:
        with contextlib.suppress(OSError, http.client.HTTPException):
            if result := condition():
                return result
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.1)


def forward(source, sink):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
    for end in (source, sink):
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


def balance(listener, targets):
    """As a Service does: each connection goes to the next member that takes it."""
    turns = itertools.cycle(targets)
    with contextlib.suppress(OSError):
        while near := listener.accept()[0]:
            for target in itertools.islice(turns, len(targets)):
                with contextlib.suppress(OSError):
                    far = socket.create_connection(target)
                    for ends in ((near, far), (far, near)):
                        threading.Thread(target=forward, args=ends, daemon=True).start()
                    break


class Cluster(contextlib.ExitStack):
    def __init__(self, seed, folder):
        super().__init__()
        dice, self.folder, self.members, self.failures = random.Random(seed), folder, {}, []
        # Any 18 seeds in a row have each pair of these two.
        self.advertised, self.front = list(ADVERTISED)[seed % 6], FRONTS[(seed + seed // 6) % 3]
        self.version, self.has_learner, self.asks_front = dice.choice(["3.5", "3.6"]), dice.random() < 0.3, dice.random() < 0.6
        # The third member may listen where neither its URLs nor its peer URL lead.
        self.hidden = 3 if "OWN" not in ADVERTISED[self.advertised] and dice.random() < 0.4 else None
        self.endpoint = SHARED if self.asks_front else self.url(1)
        self.is_proxied = self.asks_front and self.front == "the gRPC proxy"

    def __str__(self):
        parts = [f"etcd {self.version} with {self.advertised}", self.front + ", which is asked" * self.asks_front]
        return ", ".join(parts + ["a learner"] * self.has_learner + ["a hidden member"] * bool(self.hidden))

    def place(self, number):
        return f"10.9.0.{number}", HIDDEN_PORT if number == self.hidden else PORT

    def url(self, number):
        return "http://%s:%d" % self.place(number)

    def get(self, number, path, body=None):
        with contextlib.closing(http.client.HTTPConnection(*self.place(number), timeout=60)) as link:
            link.request("GET" if body is None else "POST", path, body)
            answer = link.getresponse()
            return answer.read() if answer.status == 200 else None

    def call(self, number, path, **body):
        answer = self.get(number, f"/v3/{path}", json.dumps(body, default=lambda raw: base64.b64encode(raw).decode()))
        return answer and json.loads(answer)

    def write(self, path, **body):
        return until(path, lambda: self.call(1, path, **body))

    def spawn(self, *command):
        process = subprocess.Popen(command, cwd=self.folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def command(self, number):
        peers = {n: f"http://10.9.0.{n}:2380" for n in {*VOTERS, number}}
        return [str(PEERS / f"etcd-{self.version}"), f"--name=n{number}", f"--data-dir={self.folder}/n{number}", "--unsafe-no-fsync",
                f"--listen-client-urls={self.url(number)}" + f",http://127.0.0.1:{PORT}" * (number == 1),
                f"--advertise-client-urls={ADVERTISED[self.advertised].replace('OWN', self.url(number))}",
                f"--listen-peer-urls={peers[number]}", f"--initial-advertise-peer-urls={peers[number]}",
                f"--initial-cluster={','.join(f'n{n}={url}' for n, url in peers.items())}",
                "--election-timeout=2500", "--quota-backend-bytes=20000000", "--strict-reconfig-check=false",
                *["--initial-cluster-state=existing"] * (number == LEARNER)]

    def start(self):
        self.members = {number: self.spawn(*self.command(number)) for number in VOTERS}
        self.ids = {n: f"{int(until('a member', lambda: self.call(n, 'kv/range', key=b'a'))['header']['member_id']):x}" for n in VOTERS}
        if self.has_learner:
            self.write("cluster/member/add", peerURLs=[f"http://10.9.0.{LEARNER}:2380"], isLearner=True)
            self.members[LEARNER] = self.spawn(*self.command(LEARNER))
            until("the learner", lambda: all("name" in member for member in self.write("cluster/member/list")["members"]))
        places = [self.place(number) for number in VOTERS]
        if self.front == "a TCP balancer":
            listener = self.enter_context(socket.create_server((FRONT, PORT)))
            self.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=balance, args=(listener, [*places, self.place(MOVED)]), daemon=True).start()
        elif self.front == "a balancer of requests":
            folders = " ".join(f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
            (self.folder / "nginx.conf").write_text(NGINX % (folders, " ".join("server %s:%d;" % it for it in places), FRONT, PORT))
            self.spawn(shutil.which("nginx") or "/usr/sbin/nginx", "-p", self.folder, "-c", "nginx.conf", "-e", "stderr")
        else:
            self.spawn(PEERS / f"etcd-{self.version}", "grpc-proxy", "start", f"--endpoints={','.join(map(self.url, VOTERS))}",
                       f"--listen-addr={FRONT}:{PORT}", f"--advertise-client-url={FRONT}:{PORT}")
        until("the front", lambda: not socket.create_connection((FRONT, PORT)).close())

    def holdfast(self, *arguments, within=()):
        variables = {"PATH": f"{self.folder}/bin:{os.environ['PATH']}", "HOME": str(self.folder), "HOLDFAST_TEST_TIMINGS": "short"}
        done = subprocess.run([*within, HOLDFAST, *arguments], cwd=self.folder, env=variables, text=True, timeout=600, check=False,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.last = f"holdfast {' '.join(arguments)} exits with {done.returncode}:\n{done.stdout}"
        return done.returncode, done.stdout

    def expect(self, holds, what):
        if not holds:
            self.failures.append(f"{what}; {self.last}")

    def explains(self, text):
        """Whether it names the only thing that may keep it from a member."""
        return "proxy" in text if self.is_proxied else self.hidden and self.ids[self.hidden] in text

    def defragmentations(self):
        pattern = rb"(?m)^etcd_disk_backend_defrag_duration_seconds_count (\d+)"
        return [int(re.search(pattern, self.get(number, "/metrics"))[1]) for number in VOTERS]

    def judge_defragmentation(self, *arguments):
        before = self.defragmentations()
        code, text = self.holdfast(*arguments)
        counts = [now - then for now, then in zip(self.defragmentations(), before)]
        if code == 0 or not self.explains(text):
            self.expect(counts == [1, 1, 1], f"the members were defragmented {counts} times")
            # Nobody can free a learner's space, so `reclaim` says that it is nearly full.
            self.expect(code == 0 or self.has_learner and "reclaim" in arguments and "learner" in text, "it fails")
        else:
            self.expect(max(counts) <= 1, f"the members were defragmented {counts} times")
        self.expect(not any(f"member remove {id}" in text for id in self.ids.values()), "it advises removing a sound member")

    def judge_care(self):
        code, text = self.holdfast("doctor", "--endpoints", self.endpoint)
        self.expect(not re.search("holdfast recover|no quorum", text), "it calls a sound cluster lost")
        self.expect(not any(f"member remove {id}" in text for id in self.ids.values()), "it advises removing a sound member")
        # A connection through a TCP balancer may happen to lead to the hidden member.
        may_see_all = not self.is_proxied and (not self.hidden or self.asks_front and self.front == "a TCP balancer")
        if code == 0:
            self.expect(may_see_all, "it has not seen all members")
        else:
            # A busy machine has slow disks and elections.
            self.expect(self.explains(text) or not any(re.search(rf"{id}\) (does not|is not known)", text) for id in self.ids.values())
                        and not self.is_proxied and may_see_all, "it names the wrong cause")
        self.judge_defragmentation("ctl", "--endpoints", self.endpoint, "defrag", "--cluster", "--exclusive", "--command-timeout=1m")
        # These fill 80 % of the quota. Free pages add up to 1 MB more, which must not cause NOSPACE.
        for _ in range(156):
            revision = self.write("kv/put", key=b"/large", value=os.urandom(100_000))["header"]["revision"]
        self.write("kv/compaction", revision=revision, physical=True)
        until("free pages", lambda: self.write("kv/put", key=b"a") and all(
            int(self.call(n, "maintenance/status")["dbSizeInUse"]) < 1_000_000 for n in VOTERS))
        self.judge_defragmentation("reclaim", "--endpoints", self.endpoint, "--yes", "--accept-partial")

    def judge_namespace(self):
        """Its watches and reads have other keys than its snapshots."""
        self.spawn(PEERS / f"etcd-{self.version}", "grpc-proxy", "start", f"--endpoints={self.url(1)}", "--namespace=/tenant",
                   f"--listen-addr={FRONT}:{HIDDEN_PORT}")
        until("the proxy", lambda: not socket.create_connection((FRONT, HIDDEN_PORT)).close())
        code, text = self.holdfast("backup", "--endpoints", f"{FRONT}:{HIDDEN_PORT}", "--to", "vault", "--keys", "keys.yaml")
        self.expect(code == 1 and "--namespace" in text, "it takes the keys of a namespace for etcd's")

    def recover(self, *flags):
        """Plans the recovery of the first member's machine."""
        mounts = "mount --bind etc /etc && mount --bind lib /var/lib && mount --bind run /run && exec \"$@\""
        return self.holdfast("recover", "--dry-run", "--from", f"{self.folder}/vault", "--keys", "keys.yaml", *flags,
                             within=["unshare", "-m", "bash", "-c", mounts, "-"])

    def lose(self, number):
        self.members[number].kill()
        self.members[number].wait()
        shutil.rmtree(self.folder / f"n{number}")

    def judge_recovery(self):
        for name in ("bin", "lib", "run", "etc/systemd/system"):
            (self.folder / name).mkdir(parents=True)
        for name in ("passwd", "group", "hosts", "nsswitch.conf", "ld.so.cache"):
            with contextlib.suppress(FileNotFoundError):
                shutil.copy(f"/etc/{name}", self.folder / "etc")
        (self.folder / "bin/etcd").symlink_to(self.command(1)[0])
        (self.folder / "bin/systemctl").write_text(SYSTEMCTL)
        (self.folder / "bin/systemctl").chmod(0o755)
        unit = f"[Service]\nExecStart={self.folder}/bin/etcd {' '.join(self.command(1)[1:])}\n"
        (self.folder / "etc/systemd/system/etcd.service").write_text(unit)
        (self.folder / "keys.yaml").write_text(KEYS)
        code, _ = self.holdfast("backup", "--endpoints", self.endpoint, "--to", "vault", "--keys", "keys.yaml", "--init")
        self.expect(code in (0, 3), "the backup fails")
        self.judge_namespace()
        until("a write that the vault lacks", lambda: self.call(3, "kv/put", key=b"/order", value=b"paid"))

        self.lose(1)
        until("a quorum", lambda: self.call(2, "kv/put", key=b"a") and self.call(3, "kv/range", key=b"a"))
        joins = ["--join", SHARED] * (self.asks_front and self.front == "a TCP balancer" and not self.hidden)
        code, text = self.recover("-o", "json", *joins)
        plan = json.JSONDecoder().raw_decode(text[text.index("{"):])[0].get("plan") if "{" in text else None
        self.expect(plan and plan["way"] == "join", "it does not join the quorum")
        seen = sorted((name.split()[0], "serves" in state) for name, state in plan["members"][1:]) if plan else None
        expected = [("n2", True), ("n3", not self.hidden), *[("n4", False)] * self.has_learner]
        # A shared URL may happen to lead to the hidden member.
        may_see = [(name, serves or name == "n3" and SHARED in ADVERTISED[self.advertised]) for name, serves in expected]
        self.expect(seen in (expected, may_see), f"it has seen {seen}")

        self.lose(2)
        for lost in ("n2", "n2,n3"):
            code, text = self.recover("--lost", lost)
            self.expect(code == 1 and re.search("n3 has newer data|etcd runs on n[34]", text), "it passes over the member that runs")
        if self.front == "a TCP balancer" and SHARED in ADVERTISED[self.advertised]:
            self.judge_moved_cluster()

    def judge_moved_cluster(self):
        """The cluster has moved since the backup, and only the shared URL leads to it."""
        for member in self.members.values():
            member.kill()
            member.wait()
        listening = [f"--listen-client-urls={self.url(MOVED)}", f"--listen-peer-urls=http://10.9.0.{MOVED}:2380"]
        self.spawn(*[word for word in self.command(3) if not word.startswith("--listen")], *listening, "--force-new-cluster")
        until("the moved cluster", lambda: self.call(MOVED, "kv/put", key=b"a"))
        code, text = self.recover("-o", "json", "--lost", "n2,n3" + ",n4" * self.has_learner)
        self.expect(code == 1 or re.search('"way": *"join"', text), "it starts a second cluster")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=36)
    options = parser.parse_args()
    if not os.environ.get("MEMBERS_INSIDE"):
        if subprocess.run(["unshare", "-rn", "true"], check=False).returncode:
            return 77
        os.execvpe("unshare", ["unshare", "-rn", sys.executable, *sys.argv], {**os.environ, "MEMBERS_INSIDE": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for number in (*VOTERS, LEARNER, MOVED, 9):
        subprocess.run(["ip", "address", "add", f"10.9.0.{number}/32", "dev", "lo"], check=True)
    failed = []
    for seed in range(options.seed, options.seed + options.count):
        with tempfile.TemporaryDirectory(prefix="holdfast-members-") as folder, Cluster(seed, pathlib.Path(folder)) as cluster:
            print(f"--seed {seed}: {cluster}", flush=True)
            cluster.start()
            cluster.judge_care()
            cluster.judge_recovery()
        for failure in cluster.failures:
            print(f"FAILED: {failure}", flush=True)
        failed += [seed] * bool(cluster.failures)
    return f"FAILED: the seeds {failed}" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
