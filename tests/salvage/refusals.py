"""A history in which etcd refuses many requests: for rights, for the quota, for their size and for missing leases.

Most of them are in the WAL all the same. Half of the histories lose their first WAL file, as etcd purges it.
"""

import contextlib
import random

import formats
from acts import Acts, Disturbed
from etcd import Refused
from formats import as_field
from model import Request


class Refusals(Acts):
    def __init__(self, version, folder, seed, holdfast):
        super().__init__(version, folder, seed, holdfast)
        self.dice, self.tried = random.Random(f"{seed} refusals"), set()
        self.has_users, self.is_old = self.dice.random() < 0.7, self.dice.random() < 0.5 and not self.is_cluster
        self.is_long, self.can_recover = False, not self.has_users
        self.flags += ["--snapshot-count=15"] * self.is_old
        self.told += ["users"] * self.has_users + ["a purged WAL"] * self.is_old

    def begin(self):
        if self.is_old:
            self.fill_segment()
            for _ in range(40):
                self.etcd.call("maintenance/alarm")
        if self.has_users:
            for name in ("root", "guest"):
                self.send(Request("add user", as_field(1, name.encode()), name.encode()), "auth/user/add", name=name, password=name)
                self.etcd.call("auth/role/add", name=name)
                self.etcd.call("auth/user/grant", user=name, role=name)
            self.etcd.call("auth/role/grant", name="guest", perm={"permType": "READWRITE", "key": b"/objects/1", "range_end": b"/objects/2"})
            self.etcd.call("auth/enable")
            self.etcd.token = self.etcd.log_in("root")

    def back_up(self):
        self.backup_at = self.save(self.backup)
        self.told.append("backup")

    def churn(self, count):
        if not self.marks:
            self.begin()
        # A fault may have cut off the end of an alarm.
        self.alarm("DEACTIVATE")
        for _ in range(count):
            if self.dice.random() < 0.4:
                self.dice.choice([self.lack_rights] * 3 * bool(self.etcd.token) + [self.lack_space, self.be_wrong, self.lack_lease])()
            super().churn(1)

    def end(self, act):
        super().end(act)
        segments, log = sorted(self.directory.glob("member/wal/*.wal")), formats.raft_log(self.directory)[0]
        snaps = [int(path.stem[17:], 16) for path in self.directory.glob("member/snap/*.snap")]
        if len(segments) > 1 and log and max(snaps, default=0) > int(segments[1].stem[17:], 16):
            segments[0].unlink()

    def alarm(self, action):
        self.etcd.call("maintenance/alarm", action=action, memberID=1, alarm="NOSPACE")

    def refuse(self, path, **body):
        try:
            self.etcd.call(path, 20, **body)
        except Refused:
            return
        raise Disturbed(f"etcd has taken a {path} that it must refuse")

    def put(self, **more):
        return {"key": b"/objects/2%d" % self.dice.randrange(5), "value": b"refused " + self.dice.randbytes(20), **more}

    def refuse_write(self, put, token=None):
        known = self.states[-1].mod_revision(put["key"])
        if self.dice.random() < 0.5:
            return self.refuse("kv/put", token=token, **put)
        return self.refuse("kv/txn", token=token, compare=[{"key": put["key"], "target": "MOD", "mod_revision": known}],
                           success=[{"request_put": put}])

    def lack_rights(self):
        guest, state, kind = self.etcd.log_in("guest"), self.states[-1], self.dice.random()
        leases = sorted(state.leases - self.tried)
        if kind < 0.6 and leases:
            # The keys of the lease decide. Root may revoke it later.
            self.tried.add(lease := self.dice.choice(leases))
            if self.dice.random() < 0.7:
                put = self.put(value=b"<leased %d>" % lease, lease=lease)
                self.send(Request("put", put["value"], put["key"], put["value"], lease), "kv/put", **put)
            with contextlib.suppress(Refused):
                self.send(Request("revoke", as_field(9, as_field(1, lease)), number=lease, user=b"guest"), "lease/revoke", token=guest, ID=lease)
        elif kind < 0.7:
            self.refuse("kv/deleterange", token=guest, key=b"/objects/", range_end=b"/objects0")
        elif kind < 0.8:
            self.refuse("auth/user/add", token=guest, name="intruder", password="secret")
        else:
            self.refuse_write(self.put(), guest)

    def lack_space(self):
        self.alarm("ACTIVATE")
        lease = self.dice.getrandbits(50)
        self.refuse("lease/grant", TTL=600, ID=lease)
        self.refuse_write(self.put())
        if self.dice.random() < 0.3:
            self.etcd.call("maintenance/hash")  # commits
        self.alarm("DEACTIVATE")
        if self.dice.random() < 0.5:
            self.refuse_write(self.put(lease=lease))
            self.refuse("lease/revoke", ID=lease)

    def be_wrong(self):
        match self.dice.randrange(5):
            case 0:
                self.refuse_write(self.put(value=bytes(1_600_000)))
            case 1:
                self.refuse("kv/txn", success=[{"request_put": self.put(key=b"/many/%d" % number)} for number in range(130)])
            case 2:
                self.refuse("lease/grant", TTL=10**10, ID=self.dice.getrandbits(50))
            case 3:
                self.refuse("kv/compaction", revision=self.states[-1].revision + self.dice.choice([1, 5, 1000]))
            case _:
                self.refuse("kv/put", key=b"/objects/none", ignore_value=True)

    def lack_lease(self):
        state = self.states[-1]
        gone = sorted({lease for earlier in self.states for lease in earlier.leases} - state.leases)
        lease = self.dice.choice([*gone, self.dice.getrandbits(50)])
        if self.dice.random() < 0.2 and state.leases:
            self.refuse("lease/grant", TTL=600, ID=self.dice.choice(sorted(state.leases)))
        elif self.dice.random() < 0.4:
            self.refuse("lease/revoke", ID=lease)
        else:
            self.refuse_write(self.put(lease=lease))
