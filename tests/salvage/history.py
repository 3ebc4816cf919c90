"""Runs etcd under writes like those of Kubernetes, and records its files after every commit.

The first WAL file is left out, as on a member that is a day old: most keys are only in the database.
The backup is from where the remaining WAL begins.
"""

import dataclasses
import random
import time

import formats
from etcd import Etcd, Refused
from formats import PAGE


@dataclasses.dataclass
class Commit:
    phase: str
    pages: list  # of the database; unchanged ones are shared with the commit before
    wal_bytes: int
    snaps: dict
    revision: int  # this and the following: what etcd had acknowledged
    leases: set
    users: set


class History:
    def __init__(self, version, folder, objects, seed, periods):
        self.version, self.random, self.member = version, random.Random(seed), folder / "member"
        self.changes, self.live, self.leases, self.users, self.revision = [], {}, set(), set(), 1
        self.commits, self.wal, self.guest, self.backup = None, bytearray(), None, folder / "backup.db"
        self.objects = {key: value for key, value in objects.items() if b"/pods/" not in key or self.random.random() < 0.1}
        self.pods = [key for key in self.objects if b"/pods/" in key]
        # The pause lets each batch of a compaction be recorded.
        pause = {"3.4": [], "3.5": ["--experimental-compaction-sleep-interval=200ms"]}
        flags = pause.get(version, ["--compaction-sleep-interval=200ms"])
        with Etcd(version, folder, "--snapshot-count=300", "--unsafe-no-fsync", *flags) as self.etcd:
            assert self.etcd.serves()
            self.begin(has_users=seed % 2 == 1)
            self.commits = []
            for period in range(periods):
                self.period()
                if period == periods // 2 - 1:
                    self.churn(20)
                    self.etcd.call("maintenance/defragment")
                    self.record("defragmentation")
            self.churn(60, self.grant())

    def state_at(self, revision):
        state = {key: record for at, key, record in self.changes if at <= revision}
        return {key: record for key, record in state.items() if record}

    def begin(self, has_users):
        for key, value in self.objects.items():
            self.write(key, value)
        for number in range(60):
            self.write(b"/opaque/%d" % number, self.opaque(), self.grant())
        if has_users:
            self.add_user("root")
            self.add_user("guest")
            self.etcd.call("auth/role/add", name="root")
            self.etcd.call("auth/user/grant", user="root", role="root")
            self.etcd.call("auth/enable")
            self.etcd.token, self.guest = self.etcd.log_in("root"), self.etcd.log_in("guest")
        self.period()
        while len(segments := sorted(self.member.glob("wal/*.wal"))) < 2:
            self.write(b"/filler", bytes(1 << 20), known=1)
        self.segment = segments[-1]
        self.churn(20)
        self.etcd.call("maintenance/hash")
        self.backup.write_bytes(self.database())
        self.add_user("later")
        self.period()
        self.period()

    def opaque(self):
        return self.random.randbytes(self.random.choice([300, 900, 3000, 9000]))

    def add_user(self, name):
        self.etcd.call("auth/user/add", name=name, password=name)
        self.users.add(name.encode())

    def grant(self):
        lease = self.random.getrandbits(50)
        self.etcd.call("lease/grant", TTL=36000, ID=lease)
        self.leases.add(lease)
        return lease

    def note(self, answer, values, lease=0):
        self.revision = int(answer["header"]["revision"])
        for key, value in values.items():
            _, created, _, version, _ = self.live.pop(key, (None, self.revision, 0, 0, 0))
            if value:
                self.live[key] = (value, created, self.revision, version + 1, lease)
            self.changes.append((self.revision, key, self.live.get(key)))

    def write(self, key, value, lease=0, known=None):
        step = {"request_put": {"key": key, "value": value, "lease": lease}} if value else {"request_delete_range": {"key": key}}
        known = self.live.get(key, [0] * 3)[2] if known is None else known
        answer = self.etcd.call("kv/txn", compare=[{"key": key, "target": "MOD", "mod_revision": known}], success=[step],
                                failure=[{"request_range": {"key": key}}])
        self.note(answer, {key: value} if answer.get("succeeded") else {}, lease)

    def unusual(self):
        """What other clients than Kubernetes do."""
        key, value = b"/plain/%d" % self.random.randrange(30), b"%d" % self.random.randrange(3)
        kind = self.random.randrange(5)
        if kind == 0:
            gone = {name: None for name in self.live if name.startswith(key)}
            self.note(self.etcd.call("kv/deleterange", key=key, range_end=key + b"~"), gone)
        elif kind == 1:
            puts = [{"request_put": {"key": name, "value": value}} for name in (key, key + b"/twin")]
            answer = self.etcd.call("kv/txn", compare=[{"key": key, "target": "VALUE", "value": value}],
                                    failure=[{"request_txn": {"success": puts}}])
            self.note(answer, {} if answer.get("succeeded") else {key: value, key + b"/twin": value})
        elif kind == 2:
            try:
                self.etcd.call("kv/put", token=self.guest, key=key, value=value, lease=0 if self.guest else 7)
            except Refused:
                return
            raise AssertionError("etcd has taken a put that it must refuse")
        else:
            self.note(self.etcd.call("kv/put", key=key, value=value), {key: value})

    def churn(self, count, lease=0):
        for number in range(count):
            dice, pod = self.random.random(), self.random.choice(self.pods)
            if dice < 0.52:
                self.write(b"/heartbeats/%d" % self.random.randrange(8), self.random.randbytes(500))
            elif dice < 0.55:
                self.write(b"/opaque/%d" % self.random.randrange(60), self.opaque(), self.grant())
            elif dice < 0.58:
                earlier = [at for at, key, _ in self.changes if key == pod][:-1]
                self.write(pod, self.objects[pod], known=max(earlier, default=0))
            elif dice < 0.82:
                self.write(pod, None if dice < 0.66 and pod in self.live else self.objects[pod])
            elif dice < 0.9:
                self.unusual()
            else:
                self.write(b"/events/%d" % self.revision, self.random.randbytes(700), lease)
            if (self.random.random() < 0.5 or number == count - 1) and self.commits is not None:
                self.etcd.call("maintenance/hash")  # commits
                self.record("writes")

    def period(self):
        """As Kubernetes, compacts at the revision of the compaction before."""
        mark, lease = self.revision, self.grant()
        self.churn(250, lease)
        self.leases.remove(lease)
        self.note(self.etcd.call("lease/revoke", ID=lease), {key: None for key, record in self.live.items() if record[4] == lease})
        self.etcd.call("kv/compaction", revision=mark)
        end = time.monotonic() + 120
        while formats.bucket(self.record("compaction"), b"meta").get(b"finishedCompactRev", b"")[:8] != mark.to_bytes(8, "big"):
            assert time.monotonic() < end, "the compaction does not end"

    def database(self):
        """The file between two commits."""
        last = None
        while last != (last := (self.member / "snap/db").read_bytes()):
            pass
        return last[:formats.meta(last)[3] * PAGE]

    def record(self, phase):
        db = self.database()
        before = self.commits[-1].pages if self.commits and phase != "defragmentation" else []
        if self.commits is None or db[:2 * PAGE] == b"".join(before[:2]):
            return db
        pages = [db[at:at + PAGE] for at in range(0, len(db), PAGE)]
        pages = [old if old == new else new for old, new in zip(before, pages)] + pages[len(before):]
        # A request through raft has everything before it written.
        self.etcd.call("maintenance/alarm")
        with open(self.segment, "rb") as segment:
            segment.seek(len(self.wal))
            rest = segment.read(1 << 20 if self.wal else 8 << 20)
        self.wal += rest[:max((start for start, _ in formats.frames(rest)), default=0)]
        self.commits.append(Commit(phase, pages, len(self.wal), self.snaps(), self.revision, set(self.leases), set(self.users)))
        return db

    def snaps(self):
        return {path.name: path.read_bytes() for path in sorted(self.member.glob("snap/*.snap"))[-3:]}
