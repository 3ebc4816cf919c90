"""Compares what `salvage` and `recover` make of a history's files with the acknowledged writes."""

import collections
import functools
import http.client
import json
import re
import shutil
import subprocess
import time

import formats
import machine
from acts import OTHERS, Acts, Disturbed, copy
from etcd import Client, Etcd, Refused
from model import State, replay
from refusals import Refusals

CODES = {"exact": 0, "partial": 3, "nothing": 4}
REAL_RECOVERIES = 0.12


def exit_code(report):
    """That of the verdict, but 3 for an exact state that later writes may have followed."""
    is_behind = any("backup goes further" in note or "lost its last entries" in note for note in report.get("notes", []))
    return 3 if is_behind and report["verdict"] == "exact" else CODES.get(report.get("verdict"))


def differences(found, state):
    keys = [key for key in found.keys.keys() | state.keys.keys() if found.keys.get(key) != state.keys.get(key)]
    return sorted(keys)[:5] + sorted(found.users ^ state.users) + sorted(found.leases ^ state.leases)


class Judge:
    """A position is a number of requests, and so an index of `acts.states`."""

    def __init__(self, acts, counts):
        self.acts, self.counts, self.failures, self.states = acts, counts, [], acts.states
        requests, db = dict(enumerate(acts.requests, 1)), (acts.directory / "member/snap/db").read_bytes()
        log, commit = formats.raft_log(acts.directory)
        self.writes = [at for at in requests if self.states[at].keys != self.states[at - 1].keys]
        self.is_db_whole = db == acts.whole_db

        def indexes(log):
            found = {at: next((index for index, entry in log.items() if request.mark in entry and request.user in entry), None)
                     for at, request in requests.items() if at > acts.restored_at}
            return {at: index for at, index in found.items() if index}

        in_wal, once_in_wal = indexes(log), indexes(acts.whole_log)
        stored = max((int.from_bytes(key[:8], "big") for key in formats.bucket(acts.whole_db, b"key")), default=0)
        in_db = [at for at in self.writes if self.states[at].revision <= stored and (self.is_db_whole or requests[at].mark in db)]
        self.held = max([0, *in_db, *in_wal])
        snap = max((int(path.stem[17:], 16) for path in acts.directory.glob("member/snap/*.snap")), default=0)
        self.shown = max([self.held, *(at for at, index in once_in_wal.items() if index <= snap)])
        if {"wal-gone", "newest-wal-gone"} & set(acts.faults):
            self.shown = len(requests)
        # etcd has gone on after its WAL had lost these requests. Only a record or a compare can tell of them.
        holes = [at for at in range(acts.restored_at + 1, max(in_wal, default=0)) if at not in in_wal]
        self.hole = min(holes, default=None)

        def is_in_db(at):
            request = requests[at]
            signs = {"grant": [request.number.to_bytes(8, "big"), formats.as_varint(request.number)], "add user": [request.key]}
            return max(in_db, default=0) >= at if at in self.writes else any(sign in db for sign in signs.get(request.kind, []))

        blind, is_contradicted = replay(self.states[:acts.restored_at + 1], [requests[at] for at in in_wal])
        has_trace = self.is_db_whole or is_contradicted or any(map(is_in_db, holes))
        self.blind = blind if self.hole and not has_trace else []
        counts["histories", "with a hole in the WAL"] += bool(self.hole)
        counts["histories", "of three members, with a write after the recorded commit"] += (
            acts.is_cluster and max(in_wal.values(), default=0) > commit)

    def fail(self, kind, text):
        self.failures.append((kind, text))

    def last_write(self, position):
        return max((at for at in self.writes if at <= position), default=0)

    def traceless(self, has_backup):
        """The states of a replay that nothing contradicts, although it lacks a request."""
        acts = self.acts
        return [] if has_backup and self.blind and not acts.backup_line and acts.backup_at >= self.hole else self.blind

    @functools.cached_property
    def served(self):
        """The values that etcd serves from a copy of the files."""
        copy(self.acts.directory, spare := self.acts.folder / "spare")
        with Etcd(self.acts.version, spare, "--unsafe-no-fsync") as etcd:
            return etcd.values() if etcd.serves(3 if self.acts.faults else 20) else None

    def is_sound(self):
        return not self.acts.faults and (self.acts.is_cluster or self.served == self.states[-1].values())

    def run_salvage(self, path, *flags):
        (result := self.acts.folder / "result.db").unlink(missing_ok=True)
        done = subprocess.run([self.acts.holdfast, "salvage", path, "--to", result, "--accept-partial", "-o", "json", *flags],
                              capture_output=True, text=True, check=False, timeout=300)
        report = json.loads(done.stdout or "{}")
        if done.returncode != exit_code(report):
            self.fail("salvage fails", f"exit code {done.returncode}: {done.stderr}")
            return None, None
        if report["verdict"] == "nothing":
            return report, None
        db = result.read_bytes()
        leases = frozenset(int.from_bytes(key, "big") for key in formats.bucket(db, b"lease"))
        try:
            keys = formats.state(db)
        except (IndexError, KeyError):
            keys = {b"a record that does not decode": (b"", 0, 0, 0, 0)}
        return report, State(report["revision"], keys, leases, frozenset(formats.bucket(db, b"authUsers")))

    def salvage(self, has_backup):
        acts, row = self.acts, "salvage with the backup" if has_backup else "salvage"
        report, found = self.run_salvage(acts.directory, *(acts.vault or ["--file", acts.backup]) if has_backup else ())
        if not report:
            return None
        verdict, confirmed = report["verdict"], report.get("confirmed_revision", report["revision"])
        self.counts[row, verdict + ", consistent" * (verdict == "partial" and report["consistent"])] += 1
        text = (f"{row}: {verdict} at revision {report['revision']}; the files hold {self.states[self.held].revision}, etcd had "
                f"{self.states[-1].revision}; { {name: report[name] for name in ('damage', 'doubts', 'notes') if report[name]} }")
        if found and (same := [state for state in self.states if state.revision == found.revision]):
            text = f"{text[:700]}; differences: {differences(found, same[-1])}"
        given_up, blind = has_backup and acts.backup_line or [], self.traceless(has_backup)

        def is_found(state):
            leases = {record[4] for record in state.keys.values()} if any("without keys" in note for note in report["notes"]) else None
            return (state.revision, state.keys, state.users) == (found.revision, found.keys, found.users) and (
                state.leases == found.leases if leases is None else state.leases & leases <= found.leases)

        def is_confirmed(line):
            """Unconfirmed requests may have changed the other keys."""
            then = [state for state in line if state.revision == confirmed]
            later = [state for state in line if confirmed < state.revision <= found.revision]
            return any(all(found.keys.get(key) == state.keys.get(key) or any(it.keys.get(key) != state.keys.get(key) for it in later)
                           for key in found.keys.keys() | state.keys.keys()) for state in then)

        # Its database has no term, so nothing shows that --force-new-cluster has replaced an entry which it had applied.
        is_excused = acts.version == "3.4" and self.hole and "force-new-cluster" in acts.told
        if is_excused and not acts.faults and verdict == "partial" and is_found(self.states[-1]):
            self.counts[row, "partial but right, after etcd 3.4 has dropped an applied entry"] += 1
        elif not acts.faults and (verdict != "exact" or report["damage"] or not is_found(self.states[-1])) and self.is_sound():
            self.fail("a sound member is not exact and undamaged", text)
        elif verdict == "exact" and not any(map(is_found, self.states[self.shown:])):
            if any(map(is_found, blind[-1:])) and self.shown == self.held:
                self.counts[row, "exact without a request that left no trace"] += 1
            elif any(map(is_found, self.states + blind)):
                self.fail("exact, but lacks a write", text)
            else:
                self.fail("exact, but wrong", text)
        elif verdict == "partial" and report["consistent"] and not any(map(is_confirmed, (self.states, given_up, blind))):
            self.fail("consistent, but wrong", text)
        # Without the database, nothing need tell how far the revisions of a WAL are shifted.
        highest, is_shifted = report.get("highest_revision"), not self.is_db_whole and (self.hole or acts.restored_at)
        if highest is not None and not is_shifted and highest < self.states[self.last_write(self.held)].revision:
            self.fail("the upper bound is too low", f"{highest}: {text}")
        return found

    def snapshot(self):
        state = (self.acts.backup_line or self.states)[self.acts.backup_at]
        report, found = self.run_salvage(self.acts.backup)
        if report and (report["verdict"] != "exact" or report["damage"] or found != state):
            self.fail("a sound snapshot is not exact and undamaged", f"{report['verdict']}: {report['damage']}")
        return state

    def plan(self, flags):
        with machine.recovered(self.acts, "--dry-run", *flags) as answer:
            return answer

    def recover(self, backup, salvaged):
        """Looks at the plan. Carries it out now and then, and whenever it seems to lose a write."""
        acts = self.acts
        needed = self.last_write(max(self.held, 0 if acts.backup_line else acts.backup_at))
        enough = self.states[needed:] + self.traceless(True)[-1:]
        if acts.backup_line and self.states[needed] in acts.backup_line:
            enough.append(backup)
        enough = [state.values() for state in enough]
        lost = ["--lost", ",".join(OTHERS)] * acts.is_cluster
        code, report = self.plan(lost)
        # A backup may list members that the cluster no longer has.
        if code == 1 and (asked := re.search(r"say so: (--lost \S+)", report["error"])):
            code, report = self.plan(lost := asked[1].split())
        if code == 1:
            self.counts["recover", "refuses"] += 1
            if not acts.backup_line and self.is_sound():
                compacted = formats.bucket(acts.whole_db, b"meta").get(b"finishedCompactRev", b"")[:8]
                # Then no record need show that the member has continued from the backup.
                if int.from_bytes(compacted, "big") > backup.revision and "differs" in report["error"]:
                    self.counts["recover", "refuses a sound member that is compacted beyond the backup"] += 1
                else:
                    self.fail("recover refuses a sound member", report["error"])
            return
        if code:
            self.fail("recover fails", f"exit code {code}: {report}")
            return
        way = report["plan"]["way"]
        self.counts["recover", f"plans: {way}"] += 1
        if way == "keep" and acts.faults and self.served is None:
            self.counts["recover", "keeps files on which etcd does not start"] += 1
            return
        if way == "keep":
            expected = self.served if acts.faults else self.states[-1].values()
        else:
            expected = backup.values() if way == "restore" else salvaged and salvaged.values()
        if expected in enough and acts.plot.random() >= REAL_RECOVERIES:
            return
        copy(acts.directory, acts.folder / "before-recover")
        with machine.recovered(acts, *lost) as (code, report):
            self.counts["recover", f"carried out, exit code {code}"] += 1
            if code not in (0, 1, 3) or code == 1 and not acts.faults:
                self.fail("recover fails", f"exit code {code}: {report['error']}")
            if code == 0 and (found := Client().values()) not in enough:
                at = [state.revision for state in self.states if state.values() == found]
                self.fail("recover loses writes", f"{way} gives {f'revision {at[-1]}' if at else 'another state'}, but revision "
                          f"{self.states[needed].revision} was held: {report['plan']['members'][0][1]}; {report['plan']['reason']}")
            if code != 1 and way != "keep" and Client().values() is not None:
                self.counts["recover", "a watch is resumed"] += 1
                if not Client().cancels_watch(self.states[-1].revision):
                    self.fail("a watch goes on in the new cluster", f"{way}, after revision {self.states[-1].revision}")

    def all(self):
        self.salvage(False)
        if self.acts.backup_at is not None:
            backup, salvaged = self.snapshot(), self.salvage(True)
            if self.acts.can_recover:
                self.recover(backup, salvaged)
        return self.failures


def played(kind, version, folder, seed, holdfast):
    """On a busy machine an election can swallow a request."""
    for _ in range(3):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        acts = kind(version, folder, seed, holdfast)
        try:
            acts.play()
            return acts, None
        except (Disturbed, Refused, OSError, http.client.HTTPException, subprocess.SubprocessError) as error:
            reason = repr(error)
    return acts, reason


def run(options, folder, holdfast):
    """Returns the names of the histories that have failed."""
    counts, failed, numbers, start = collections.Counter(), [], options.history or range(options.histories), time.monotonic()
    for number in numbers:
        version = options.versions[number % len(options.versions)]
        acts, trouble = played(Refusals if options.refusals else Acts, version, folder, f"{options.seed} {number}", holdfast)
        name, told = f"--seed {options.seed} --versions {version} --history {number}" + " --refusals" * options.refusals, ", ".join(acts.told)
        failures = [("the history cannot be played", trouble)] if trouble else Judge(acts, counts).all()
        counts["histories", "all"] += 1
        counts["histories", "without damage at the end"] += not trouble and not acts.faults
        counts["histories", "that end with the first fault"] += "no way back" in acts.told
        counts.update(("FAILED", kind) for kind in dict(failures))
        if failures or options.history:
            print(f"{name}: {told}", flush=True)
        for kind, text in failures:
            print(f"FAILED: {name}: {kind}: {text[:1000]}", flush=True)
        if failures:
            failed.append(f"history {number}")
            if options.keep:
                options.keep.mkdir(parents=True, exist_ok=True)
                subprocess.run(["cp", "-aT", "--sparse=always", folder, options.keep / f"history-{options.seed}-{number}"], check=True)
    print(f"\nHistories with a second act, {(time.monotonic() - start) / len(numbers):.1f} s each:\n\n| | | count |\n|---|---|---|")
    for (row, what), count in sorted(counts.items()):
        print(f"| {row} | {what} | {count} |")
    return failed
