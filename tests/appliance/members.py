"""Members of `holdfast run` on loopback addresses, and a client that writes all the time."""

import base64
import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

HOLDFAST = Path(
    os.environ.get("HOLDFAST_BIN") or Path(__file__).parents[2] / "target/debug/holdfast"
).resolve()
PEERS = Path(os.environ.get("HOLDFAST_PEERS") or Path.home() / ".cache/holdfast/peers")
# The log lines that mark a step. A wait is none.
STEP = re.compile(
    r"This member (?!waits|needs|cannot|serves|has left)([a-z]+ ?){1,3}"
    r"|began a new cluster|Membership: (?!waiting)\D+\d?\D{0,12}"
)
UNREACHABLE = (OSError, http.client.HTTPException)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + 240
    while not condition():
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.2)


def holdfast(*arguments: object) -> subprocess.CompletedProcess[str]:
    command = [str(word) for word in (HOLDFAST, *arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)


def children(pid: int) -> list[int]:
    found = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=False)
    return [int(word) for word in found.stdout.split()]


class Member:
    def __init__(self, cluster: "Cluster", index: int) -> None:
        self.cluster, self.name = cluster, f"m{index}"
        self.host = f"127.0.{cluster.number}.{10 + index}"
        self.volume = Path(f"{cluster.number}-{self.name}").resolve()
        self.config, self.log = self.volume.with_suffix(".yaml"), self.volume.with_suffix(".log")
        self.files = self.volume / "etcd/member"
        self.program, self.server = HOLDFAST, Cluster.server
        self.process: subprocess.Popen[str] | None = None
        self.lock = threading.RLock()
        # The steps at which it was killed; None: it is not killed.
        self.killed_at: set[str] | None = None

    def start(self) -> None:
        cluster = self.cluster
        etcd = str(PEERS / f"etcd-{self.server}")
        upstream = {} if self.server == "bundled" else {"serverBinary": etcd}
        sections = {
            "etcd": {"endpoints": [f"http://{self.host}:2379"], **cluster.login},
            "vault": {"url": str(cluster.vault), "encryptionConfig": "keys.yaml",
                      "replicas": cluster.replicas},
            "revisionLog": {"recoveryPoint": cluster.recovery_point},
            "drill": None,
            "schedule": {"retryAfter": "1s", "longestRetry": "2s"},
            "hooks": {"command": ["sh", "-c", f"cat >> {cluster.hooks}"]},
            "stateDirectory": str(self.volume / "agent"),
            "run": cluster.run | upstream,
            **cluster.sections,
        }
        self.config.write_text(json.dumps(sections))
        peers = ",".join(f"{other.name}=http://{other.host}:2380" for other in cluster.members)
        with self.lock:
            self.process = subprocess.Popen(
                [self.program, "run", "--config", self.config, f"--name={self.name}",
                 f"--data-dir={self.files.parent}", f"--initial-cluster={peers}",
                 f"--listen-client-urls=http://{self.host}:2379", "--log-level=error",
                 f"--listen-metrics-urls=http://{self.host}:2381", "--bcrypt-cost=4", *cluster.flags],
                stderr=subprocess.PIPE, text=True, env={
                    "PATH": os.environ["PATH"], "TMPDIR": "/none", "HOLDFAST_TEST_TIMINGS": "short"
                })
            self.reader = threading.Thread(target=self.follow, args=[self.process], daemon=True)
            self.reader.start()

    def follow(self, process: subprocess.Popen[str]) -> None:
        """Copies the log. The pipe closes when the member's and the agent's processes are gone."""
        assert process.stderr
        is_killed = False
        with self.log.open("a", buffering=1) as log:
            for line in process.stderr:
                step = STEP.search(line) if self.process is process and not is_killed else None
                if step and self.killed_at is not None and step[0] not in self.killed_at:
                    process.kill()
                    self.killed_at.add(step[0])
                    is_killed, line = True, line + "KILLED\n"
                log.write(line)
        process.wait()
        with self.lock:
            if is_killed and self.process is process:
                self.start()

    def page(self, port: int, path: str, body: str | None = None) -> tuple[int, str]:
        with contextlib.closing(http.client.HTTPConnection(self.host, port, timeout=10)) as link:
            try:
                link.request("POST" if body else "GET", path, body)
                answer = link.getresponse()
                return answer.status, answer.read().decode()
            except UNREACHABLE:
                return 0, ""

    def call(self, path: str, **body: object) -> Any:
        """The answer of etcd's JSON gateway; None if the call fails."""
        text = json.dumps(body, default=lambda raw: base64.b64encode(raw).decode())
        status, answer = self.page(2379, f"/v3/{path}", text)
        return json.loads(answer) if status == 200 else None

    def keys(self) -> set[str]:
        found: list[Any] = []
        request = {"key": b"\0", "range_end": b"\0", "keys_only": True}

        def read() -> object:
            found.append(self.call("kv/range", **request))
            return found[-1]

        wait_for(f"a read on {self.name}", read)
        return {base64.b64decode(pair["key"]).decode() for pair in found[-1].get("kvs", [])}

    def is_ready(self) -> bool:
        return self.page(2381, "/readyz")[0] == 200

    def is_checked(self) -> bool:
        """Whether it has compared its start with the vault."""
        return self.is_ready() and '"unchecked":null' in self.state()

    def command(self, *words: object) -> subprocess.CompletedProcess[str]:
        return holdfast(*words, "--config", self.config)

    def must(self, *words: object) -> str:
        done = self.command(*words)
        assert done.returncode == 0, done
        return done.stdout

    def retries(self, *words: object) -> None:
        """For a command that is refused during an election, or while the agent starts."""
        wait_for(str(words), lambda: self.command(*words).returncode == 0)

    def refuses(self, reason: str, *words: object) -> None:
        done = self.command(*words)
        assert done.returncode == 1 and reason in done.stderr, done

    def says(self, text: str) -> None:
        """Waits until it gives this reason for not serving."""
        wait_for(f"{self.name} to say {text!r}", lambda: text in self.state())
        assert not self.is_ready()

    def state(self) -> str:
        status, page = self.page(2380, STATE)
        return self.page(2382, STATE)[1] if status == 404 else page

    def child(self, word: str) -> int:
        """The agent or etcd, by a word of its command."""
        assert self.process
        (own,) = children(self.process.pid)
        return next(pid for pid in children(own) if word in Path(f"/proc/{pid}/cmdline").read_text())


STATE = "/holdfast/state"


def stop(*members: Member, how: signal.Signals = signal.SIGKILL) -> list[int]:
    processes = []
    for member in members:
        with member.lock:
            assert member.process
            processes.append(member.process)
            member.process = None
            processes[-1].send_signal(how)
    for member in members:
        member.reader.join()
    return [process.wait() for process in processes]


def wipe(*members: Member) -> None:
    stop(*(member for member in members if member.process))
    for member in members:
        shutil.rmtree(member.volume)


def start(*members: Member) -> None:
    for member in members:
        member.start()


class Cluster:
    numbers = itertools.count(1)
    kills = False
    server = "bundled"

    def __init__(self, size: int, vault: Path | None = None, **run: object) -> None:
        self.number, self.run, self.recovery_point = next(Cluster.numbers), run, "1s"
        self.sections: dict[str, object] = {}
        self.login: dict[str, str] = {}
        self.replicas: list[str] = []
        self.flags: list[str] = []
        self.writing = threading.Lock()
        self.vault = vault or Path(f"vault{self.number}").resolve()
        self.hooks = Path(f"hooks{self.number}").resolve()
        self.hooks.touch()
        if not Path("keys.yaml").exists():
            key = {"name": "one", "secret": base64.b64encode(os.urandom(32)).decode()}
            Path("keys.yaml").touch(0o600)
            Path("keys.yaml").write_text(json.dumps({
                "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
                "resources": [{"resources": ["*.*"], "providers": [{"aesgcm": {"keys": [key]}}]}],
            }))
        if not vault:
            holdfast("vault", "init", self.vault, "--keys", "keys.yaml").check_returncode()
        self.members = [Member(self, index) for index in range(size)]
        # Key, revision and cluster id of each acknowledged write.
        self.writes: list[tuple[str, int, str]] = []

    def begin(self) -> list[Member]:
        start(*self.members)
        threading.Thread(target=self.write, daemon=True).start()
        self.heals(set())
        return list(self.members)

    def write(self) -> None:
        for count in itertools.count():
            members, key = self.members, f"key-{self.number}-{count:05}"
            member = members[count % len(members)]
            with self.writing:
                answer = member.call("kv/put", key=key.encode(), value=f"value of {key}".encode())
            if answer:
                header = answer["header"]
                self.writes.append((key, int(header["revision"]), header["cluster_id"]))
            time.sleep(0.05)

    def kill_at_each_step(self) -> None:
        """With --kill: from now on, each member is killed once at each step that it logs."""
        for member in self.members:
            member.killed_at = set() if Cluster.kills else None

    def acknowledged(self) -> set[str]:
        """The keys that the present cluster has acknowledged."""
        return {key for key, _, cluster in list(self.writes) if cluster == self.id()}

    def id(self) -> str:
        return self.writes[-1][2]

    def takes_writes(self) -> None:
        enough = len(self.writes) + 10
        wait_for("writes", lambda: len(self.writes) >= enough)

    def stored(self) -> set[str]:
        """Waits until the vault has all that is acknowledged now, and returns that."""
        keys = self.acknowledged()
        wait_for("the vault", lambda: self.members[0].command("get", max(keys)).returncode == 0)
        return keys

    def heals(self, keys: set[str]) -> None:
        """Waits until all running members vote. Each must have the keys."""
        running = [member for member in self.members if member.process]
        wait_for("all to be ready", lambda: all(member.is_ready() for member in running))
        self.takes_writes()
        for member in running:
            lost = (keys | self.acknowledged()) - member.keys()
            assert not lost, f"{member.name} lacks {sorted(lost)}"
        # Two clusters at once would take turns here.
        for before, after in itertools.pairwise(list(self.writes)):
            assert after[1] > before[1] + (0 if before[2] == after[2] else 10**4), (before, after)

    def tells_hooks(self, text: str) -> None:
        wait_for(f"the hook to hear {text!r}", lambda: text in self.hooks.read_text())

    @contextlib.contextmanager
    def store_away(self) -> Iterator[None]:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "ro", "tmpfs", self.vault], check=True)
        yield
        subprocess.run(["umount", "--lazy", self.vault], check=True)
