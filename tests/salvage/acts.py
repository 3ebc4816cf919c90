"""A history with a second act: writes, a fault, a restart, more writes, and another fault or none.

If etcd does not come back with a state that it once had, the history ends with the files of the first fault.
"""

import base64
import contextlib
import http.client
import json
import os
import random
import shutil
import subprocess
import time

import formats
from etcd import CLIENT, PEER, Etcd, restore
from formats import PAGE, as_field
from model import Request, State

OTHERS = {"two": "http://127.0.0.2", "three": "http://127.0.0.3"}
CLUSTER = ",".join([f"--initial-cluster=one={PEER}", *(f"{name}={host}:2380" for name, host in OTHERS.items())])
ENDS = {"kill": 6, "stop": 2, "copy-db-first": 1, "copy-wal-first": 1}
# The chances in the first act and in the second.
DAMAGE = {"wal-tail": (0.4, 0.15), "snaps-gone": (0.08, 0.1), "db-empty": (0.08, 0.35), "zero-pages": (0, 0.2), "wal-gone": (0, 0.08)}
STARTS = {"restart": 11, "force-new-cluster": 4, "restore": 3, "restore-bump": 2}


class Disturbed(Exception):
    """etcd has not done its part, so nothing can be said about the product."""


def draw(dice, weights):
    return dice.choices(list(weights), list(weights.values()))[0]


def copy(source, target, parts=("snap", "wal")):
    for part in parts:
        shutil.rmtree(folder := target / "member" / part, ignore_errors=True)
        if (source / "member" / part).exists():
            folder.mkdir(parents=True)
        for path in source.glob(f"member/{part}/*"):
            if path.suffix == ".wal":
                with open(folder / path.name, "wb") as segment:
                    segment.write(formats.written(path))
                    segment.truncate(path.stat().st_size)
            elif path.suffix == ".snap" or path.name == "db":
                content = None
                while content != (content := path.read_bytes()):
                    pass
                (folder / path.name).write_bytes(content)


class Acts:
    """`states[n]` is the state after n of the `requests`, which etcd has acknowledged."""

    can_recover = True  # The machine of `recover` has no login.

    def __init__(self, version, folder, seed, holdfast):
        self.version, self.folder, self.holdfast = version, folder, holdfast
        self.random, self.plot = random.Random(f"{seed} writes"), random.Random(f"{seed} plot")
        self.live, self.directory, self.backup = folder / "live", folder / "machine/lib/etcd", folder / "backup.db"
        self.requests, self.states, self.marks, self.told, self.faults = [], [State()], 0, [], []
        self.backup_at = self.vault = self.compacted = None
        self.restored_at, self.backup_line = 0, None  # the states up to a backup whose writes were given up
        self.is_cluster, self.is_long = self.plot.random() < 0.12, self.plot.random() < 0.02
        self.is_cluster &= not self.is_long
        self.flags = ["--unsafe-no-fsync", "--backend-batch-interval=1h", f"--snapshot-count={self.plot.choice([15, 40, 10000])}"]
        self.plain, self.has_archives = self.plot.choice([0, 0.15, 0.15, 0.15, 1]), self.plot.random() < 0.25
        self.told += ["three members"] * self.is_cluster + ["plain puts"] * (self.plain == 1) + ["archives"] * self.has_archives

    def play(self):
        plot = self.plot
        start, backup_act, source = draw(plot, STARTS), plot.choice([None, 0, 0, 0, 1, 1]), self.folder / "source.db"
        with self.running() as serves:
            if not serves:
                raise Disturbed("etcd does not start")
            self.churn(plot.randint(5, 30))
            events = ["backup"] * (backup_act == 0) + ["source"] * start.startswith("restore")
            for event in plot.sample(events, len(events)):
                self.churn(plot.choice([0, 3, 20]))
                if event == "backup":
                    self.back_up()
                else:
                    source_at = self.save(source)
                    self.told.append("snapshot")
            self.churn(plot.choice([0, 1, 10, 25]))
            self.end(0)
        if start.startswith("restore"):
            bump = ["--bump-revision=1000", "--mark-compacted"] * (start == "restore-bump" and self.version != "3.4")
            start = "restore-bump" if bump else "restore"
            shutil.rmtree(self.live)
            restore(self.version, source, self.live, *bump)
            self.go_back(source_at)
            if bump:
                self.note(Request("bump", number=self.states[-1].revision + 1000))
            self.restored_at, self.faults, applied = len(self.requests), [], 0
        else:
            copy(self.directory, self.live)
            db = (self.live / "member/snap/db").read_bytes()
            applied = int.from_bytes(formats.bucket(db, b"meta").get(b"consistent_index", b""), "big") if db else 0
        was_cluster, self.is_cluster = self.is_cluster, self.is_cluster and start == "restart"
        if not self.is_cluster and applied > max(formats.raft_log(self.live)[0], default=0) + 2:
            return self.give_up(was_cluster)
        with self.running(*["--force-new-cluster"] * (start == "force-new-cluster")) as serves:
            # etcd skips requests until its log has caught up with the database.
            at = self.served() if serves and int(self.etcd.call("maintenance/status")["raftIndex"]) >= applied else None
            if at is None:
                # etcd 3.7 refuses a database that was copied before the WAL's newest snapshot record.
                if not self.faults and (start.startswith("restore") or self.told[-1] != "copy-db-first"):
                    raise Disturbed(f"etcd does not come back after {start}")
                return self.give_up(was_cluster)
            self.told.append(start + f" without {len(self.requests) - at} requests" * (at < len(self.requests)))
            self.go_back(at)
            self.churn(plot.choice([1, 5, 20, 40]))
            if backup_act == 1:
                self.back_up()
            if self.is_long:
                self.fill_segment()
            self.churn(plot.choice([0, 2, 20]) + 5 * self.is_long)
            return self.end(1)

    def give_up(self, was_cluster):
        self.is_cluster = was_cluster
        self.told.append("no way back")

    @contextlib.contextmanager
    def running(self, *flags):
        flags = [*self.flags, *flags, *[CLUSTER, "--heartbeat-interval=50", "--election-timeout=500"] * self.is_cluster]
        with contextlib.ExitStack() as stack:
            self.etcd = stack.enter_context(Etcd(self.version, self.live, *flags))
            for name, host in OTHERS.items() if self.is_cluster else ():
                urls = [f"--{flag}-urls={host}:{port}" for flag, port in [
                    ("listen-peer", 2380), ("initial-advertise-peer", 2380), ("listen-client", 2379), ("advertise-client", 2379)]]
                stack.enter_context(Etcd(self.version, self.folder / name, *flags, f"--name={name}", *urls))
            yield self.etcd.serves(4 if self.faults and not self.is_cluster else 20)

    def served(self):
        """The last position in the model whose state etcd serves."""
        answer = self.etcd.call("kv/range", key=b"\0", range_end=b"\0")
        keys = {base64.b64decode(kv["key"]): (base64.b64decode(kv["value"]), *(
            int(kv.get(name, 0)) for name in ("create_revision", "mod_revision", "version", "lease"))) for kv in answer.get("kvs", [])}
        leases = frozenset(int(lease["ID"]) for lease in self.etcd.call("lease/leases").get("leases", []))
        users = frozenset(name.encode() for name in self.etcd.call("auth/user/list").get("users", []))
        state = State(int(answer["header"]["revision"]), keys, leases, users)
        return max((at for at, known in enumerate(self.states) if known == state), default=None)

    def go_back(self, at):
        if self.backup_at is not None and self.backup_at > at and not self.backup_line:
            self.backup_line = self.states[:self.backup_at + 1]
        del self.requests[at:], self.states[at + 1:]

    def save(self, path):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", 2379, timeout=60)) as link:
            link.request("POST", "/v3/maintenance/snapshot", "{}", {"Authorization": self.etcd.token} if self.etcd.token else {})
            path.write_bytes(b"".join(base64.b64decode(json.loads(line)["result"]["blob"]) for line in link.getresponse()))
        return len(self.requests)

    def back_up(self):
        self.backup_at = self.save(self.backup)
        if self.plot.random() < 0.25:
            self.vault = ["--from", self.folder / "vault", "--keys", self.folder / "keys.yaml"]
            subprocess.run([self.holdfast, "backup", "--endpoints", CLIENT, "--to", *self.vault[1:], "--init"], check=True,
                           capture_output=True, timeout=300, env={**os.environ, "XDG_STATE_HOME": str(self.folder / "state")})
        self.told.append("backup" + " in a vault" * bool(self.vault))

    def note(self, request):
        self.requests.append(request)
        self.states.append(self.states[-1].after(request))

    def send(self, request, path, **body):
        answer = self.etcd.call(path, 20, **body)
        self.note(request)
        if request.kind in ("put", "delete") and int(answer["header"]["revision"]) != self.states[-1].revision:
            raise Disturbed("etcd and the model differ in the revision")

    def write(self, mark, is_delete):
        dice, state = self.random, self.states[-1]
        key = dice.choice(sorted(state.keys)) if is_delete else b"/objects/%d" % dice.randrange(25)
        value = mark + dice.randbytes(dice.choice([20, 300, 300, 900, 6000]))
        if self.has_archives and dice.random() < 0.15:
            value = value[:600].ljust(10240, b"\0")
        lease = dice.choice(sorted(state.leases)) if state.leases and dice.random() < 0.2 else 0
        known = None if dice.random() < self.plain else (dice.choice(self.states) if dice.random() < 0.06 else state).mod_revision(key)
        if is_delete:
            request, body = Request("delete", mark, key, known=known), {"key": key, "range_end": key + b"\0" + mark}
        else:
            request, body = Request("put", mark, key, value, lease, known), {"key": key, "value": value, "lease": lease}
        if known is None:
            return self.send(request, "kv/deleterange" if is_delete else "kv/put", **body)
        return self.send(request, "kv/txn", compare=[{"key": key, "target": "MOD", "mod_revision": known}],
                         success=[{"request_delete_range" if is_delete else "request_put": body}],
                         failure=[{"request_range": {"key": key}}])

    def churn(self, count):
        for _ in range(count):
            self.marks += 1
            dice, state, mark = self.random.random(), self.states[-1], b"<write %05d>" % self.marks
            if dice < 0.04:
                lease = self.random.getrandbits(50)
                self.send(Request("grant", as_field(1, 36000) + as_field(2, lease), number=lease), "lease/grant", TTL=36000, ID=lease)
            elif dice < 0.06 and state.leases:
                lease = self.random.choice(sorted(state.leases))
                request = Request("revoke", as_field(9, as_field(1, lease)), number=lease, user=b"root" * bool(self.etcd.token))
                self.send(request, "lease/revoke", ID=lease)
            elif 0.06 <= dice < 0.09:
                name = b"user-%05d" % self.marks
                self.send(Request("add user", as_field(1, name), name), "auth/user/add", name=name.decode(), password="secret")
            elif 0.09 <= dice < 0.1 and (users := state.users - {b"root", b"guest"}):
                name = self.random.choice(sorted(users))
                self.send(Request("delete user", as_field(1101, as_field(1, name)), name), "auth/user/delete", name=name.decode())
            elif 0.1 <= dice < 0.112:
                revision = self.random.choice(self.states[self.restored_at:]).revision
                if revision > max(self.compacted or 1, self.states[self.restored_at].revision):
                    self.etcd.call("kv/compaction", revision=revision, physical=True)
                    self.compacted = revision
                    self.told.append("compaction")
            else:
                self.write(mark, dice > 0.88 and bool(state.keys))
            if self.random.random() < 0.15:
                self.etcd.call("maintenance/hash")  # commits

    def fill_segment(self):
        while len(list(self.live.glob("member/wal/*.wal"))) < 2:
            self.etcd.call("kv/txn", compare=[{"key": b"/filler", "target": "VALUE", "value": b"never"}],
                           success=[{"request_put": {"key": b"/filler", "value": b"-" * (1 << 20)}}])
        self.told.append("full segment")

    def wait_for_wal(self):
        """A follower may answer before it has written the entry."""
        end = time.monotonic() + 20
        while self.is_cluster and not any(self.requests[-1].mark in entry for entry in formats.raft_log(self.live)[0].values()):
            if time.monotonic() > end:
                raise Disturbed("the last write does not reach the WAL")

    def end(self, act):
        """Leaves the member's files in `directory`."""
        plot = self.plot
        end = draw(plot, ENDS).replace("stop", "kill" if self.is_cluster else "stop")
        damage = [kind for kind, chances in DAMAGE.items() if plot.random() < chances[act]]
        if act and plot.random() < 0.15:
            damage = []
        if act and self.is_long and plot.random() < 0.8:
            damage = ["newest-wal-gone", *["db-empty"] * (plot.random() < 0.6)]
        if self.served() != len(self.requests):
            raise Disturbed("etcd and the model differ")
        # That check has put an entry into the WAL, which mostly ends with a write.
        self.churn(int(plot.random() < 0.9))
        parts = ["wal", "snap"] if end == "copy-wal-first" else ["snap", "wal"]
        if end.startswith("copy"):
            copy(self.live, self.directory, [parts.pop(0)])
            self.churn(plot.choice([1, 2, 10]))
        if plot.random() < (0.9 if "wal-tail" in damage else 0.5):
            self.etcd.call("maintenance/hash")
        self.wait_for_wal()
        if end == "stop":
            self.etcd.process.terminate()
        else:
            self.etcd.process.kill()
        self.etcd.process.wait(60)
        copy(self.live, self.directory, parts)
        self.whole_log, self.whole_db = formats.raft_log(self.live)[0], (self.directory / "member/snap/db").read_bytes()
        dice = random.Random(plot.random())
        self.faults = [end] * (end == "copy-wal-first") + [kind for kind in damage if self.harm(kind, dice)]
        self.told.append(" + ".join([end, *(kind for kind in self.faults if kind != end)]))

    def harm(self, kind, dice):
        """Returns whether a file has changed."""
        db, segments = self.directory / "member/snap/db", sorted(self.directory.glob("member/wal/*.wal"))
        match kind:
            case "wal-tail":
                log = formats.written(segments[-1])
                start = [start for start, kind, _ in formats.records(log) if kind == formats.ENTRY][-dice.choice([1, 1, 1, 2, 4]):][0]
                with open(segments[-1], "r+b") as segment:
                    segment.seek(start)
                    segment.write(bytes(len(log) - start))
            case "snaps-gone":
                return bool([path.unlink() for path in list(self.directory.glob("member/snap/*.snap"))])
            case "db-empty":
                db.write_bytes(b"")
            case "zero-pages":
                content = bytearray(before := db.read_bytes())
                for _ in range(dice.choice([1, 2, 6]) if content else 0):
                    page = dice.randrange(formats.meta(before)[3])
                    content[page * PAGE:(page + 1) * PAGE] = bytes(PAGE)
                db.write_bytes(content)
                return content != before
            case "wal-gone":
                for segment in segments:
                    segment.unlink()
            case "newest-wal-gone":
                segments[-1].unlink()
        return True
