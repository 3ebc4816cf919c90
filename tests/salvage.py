#!/usr/bin/env python3
"""Damages data directories of upstream's etcd, and compares what `holdfast salvage` saves with the acknowledged writes.

Each version gets the 24 kinds of damage in salvage/damage.py, and its share of the power cuts. A cut falls on any
commit with the same chance. A fifth as many are aimed at compactions and defragmentations, and counted apart.
Those move old records, so a cut can take their only copy; then only a backup that the WAL reaches helps.

Then come histories with a second act (salvage/acts.py), after which `salvage` and `recover` are judged (salvage/judge.py).
A failure names the options that repeat its history.

The seed gives the writes and the cuts, but bbolt chooses free pages at random. So --keep saves what has failed.
HOLDFAST_BIN names the binary. Exit code 77: this machine has no network namespaces.
"""

# Results of `make salvage`, with about 1,300 keys that are mostly older than the WAL. A cut loses 10 to 50% of the
# page writes of the last one to eight commits. The table counts the results that equal the acknowledged writes.
#
#                                                 any commit   in a compaction   in a defragmentation   just after one
#   power cuts                                           500                60                     20               20
#   etcd, started again                                  104                 3                      3                0
#   or after `bbolt surgery revert-meta-page`            216                 6                      9                0
#   `holdfast salvage`                                   487                44                     20                0
#     of these, called exact                             448                 5                     19                0
#   with a backup that the WAL reaches                   500                60                     20               20
#   without a backup, if the WAL's end is torn too       270                26                     15                0
#
# No result that was called exact was wrong. In 44 of the 49 cuts that `salvage` did not undo, a value was no longer
# whole in the database or the WAL. The rows of etcd and bbolt are from another run, in which etcd had five seconds to
# serve. The counts vary between runs.

import argparse
import collections
import json
import os
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import zlib

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).with_suffix("")))
import damage
import formats
import judge
from etcd import PEERS, Etcd, restore
from history import History

REPOSITORY = pathlib.Path(__file__).resolve().parent.parent
HOLDFAST = os.path.abspath(os.environ.get("HOLDFAST_BIN", REPOSITORY / "target/debug/holdfast"))
ANY = "at any commit"
COLUMNS = ["cuts", "etcd alone", "bbolt surgery", "salvage", "called exact", "still on the disk", "with a backup",
           "after two starts", "WAL torn too"]


def values(state):
    return {key: record[0] for key, record in state.items()}


class Trial:
    def __init__(self, history, folder, options, failures):
        self.history, self.options, self.failures = history, options, failures
        self.directory, self.result, self.restored = folder / "damaged", folder / "result.db", folder / "restored"
        self.name = ""

    def expect(self, condition, text):
        if not condition:
            self.failures.append(self.name)
            print(f"FAILED: {self.name}: {str(text)[:1500]}", flush=True)
            self.keep()

    def keep(self):
        if self.options.keep and not (to := self.options.keep / self.name).exists():
            self.options.keep.mkdir(parents=True, exist_ok=True)
            subprocess.run(["cp", "-a", "--sparse=always", self.directory, to], check=True)
            shutil.copy(self.history.backup, to)

    def salvage(self, commit, *flags, has_wal=True):
        """Checks what must hold for any damage. Returns the report, and whether keys and values are the last ones."""
        self.result.unlink(missing_ok=True)
        done = subprocess.run([HOLDFAST, "salvage", self.directory, "--to", self.result, "--accept-partial", "-o", "json", *flags],
                              capture_output=True, text=True, check=False, timeout=300)
        report = json.loads(done.stdout or '{"verdict": "nothing", "damage": [], "consistent": false}')
        self.expect(done.returncode == judge.exit_code(report), done.stderr)
        if report["verdict"] == "nothing":
            return report, False
        db = self.result.read_bytes()
        found, last = formats.state(db), self.history.state_at(commit.revision)
        then = self.history.state_at(report["revision"])
        wrong = {key for key in found.keys() | then.keys() if found.get(key) != then.get(key)}
        self.expect(not (report["consistent"] and wrong), f"wrong keys {wrong} in {report}")
        if report["verdict"] == "exact" and has_wal:
            leases = {int.from_bytes(key, "big") for key in formats.bucket(db, b"lease")}
            if any("without keys" in note for note in report["notes"]):
                leases &= commit.leases
            rest = (report["revision"], leases, set(formats.bucket(db, b"authUsers")))
            self.expect(rest == (commit.revision, commit.leases, commit.users), f"wrong revision, leases or users in {report}")
        # A key that was deleted in a lost revision is covered by that loss.
        lost = [range(span["first"], span["last"] + 1) for span in report["lost_revisions"]]
        named = {key["key"].encode() for key in report["doubtful_keys"]}
        named |= {key for at, key, _ in self.history.changes if key in wrong and any(at in span for span in lost)}
        revived = found.keys() - then.keys() - last.keys() - named
        self.expect(not revived, f"{revived} came back unnamed in {report}")
        return report, values(found) == values(last)

    def salvage_with_backup(self, commit, is_unproven=False):
        report, is_last = self.salvage(commit, "--file", self.history.backup)
        self.expect(not is_unproven or report["verdict"] == "partial" and report["consistent"], f"with a backup: {report}")
        self.expect(is_last and report["revision"] == commit.revision, f"with a backup: {report}")
        return is_last

    def served(self, directory, seconds):
        with Etcd(self.history.version, directory) as etcd:
            return etcd.values() if etcd.serves(seconds) else None

    def checksums(self):
        return {path: path.is_file() and zlib.crc32(path.read_bytes()) for path in self.directory.rglob("*")}

    def kind(self, kind):
        self.name, commit = f"{self.history.version}-{kind}", self.history.commits[-1]
        damage.make(self.history, kind, self.directory, random.Random(self.options.seed))
        before, (words, verdicts) = self.checksums(), damage.KINDS[kind]
        report, is_last = self.salvage(commit)
        if is_unproven := kind in damage.UNPROVEN:
            self.expect(report["consistent"] and is_last and report["revision"] == commit.revision, f"not the last state: {report}")
        self.expect(before == self.checksums(), "the input has changed")
        is_diagnosed = not report["damage"] if words is None else words in " ".join(report["damage"])
        self.expect(is_diagnosed and report["verdict"] in verdicts, report)
        if self.result.exists():
            shutil.rmtree(self.restored, ignore_errors=True)
            restore(self.history.version, self.result, self.restored)
            self.expect(self.served(self.restored, 120) == values(formats.state(self.result.read_bytes())), "etcd serves other keys")
            again = subprocess.run([HOLDFAST, "salvage", self.result, "-o", "json"], capture_output=True, check=False)
            self.expect(not json.loads(again.stdout)["lost_revisions"], f"the result is damaged itself: {again.stdout}")
        if report["verdict"] != "exact":
            self.salvage_with_backup(commit, is_unproven)
        print(f"{self.name:26}{report['verdict']:9}{'; '.join(report['damage'])[:120]}", flush=True)

    def cut(self, row, number):
        """Returns for each column whether it counts."""
        history, self.name = self.history, f"{self.history.version}-{row.replace(' ', '-')}-{number}"
        dice = random.Random(f"{self.options.seed} {self.name}")
        ends = range(damage.CACHED_COMMITS, len(history.commits))
        end = dice.choice([end for end in ends if row == ANY or history.commits[end].phase in row])
        is_copying = row == "in a defragmentation"
        commits = history.commits[:end + 1 - is_copying][-1 - dice.randint(1, damage.CACHED_COMMITS):]
        commit, db = commits[-1], damage.power_cut(commits, dice)
        last = values(history.state_at(commit.revision))

        def lay_out(wal=None):
            damage.write(history, commit, self.directory, db, wal)
            if is_copying:
                (self.directory / "member/snap/db.tmp.1").write_bytes(damage.power_cut(history.commits[end - 1:end + 1], dice))

        lay_out()
        report, is_last = self.salvage(commit)
        remains = history.wal[:commit.wal_bytes] + db
        saved = values(formats.state(self.result.read_bytes())) if self.result.exists() else {}
        counts = {"cuts": 1, "salvage": is_last, "called exact": report["verdict"] == "exact",
                  "still on the disk": all(saved.get(key) == value or value in remains for key, value in last.items())}
        if counts["still on the disk"] and not counts["called exact"] and self.options.keep:
            print(self.name, [key for key in saved.keys() | last.keys() if saved.get(key) != last.get(key)][:5], flush=True)
            self.keep()
        counts["with a backup"] = self.salvage_with_backup(commit)
        if self.options.peers:
            counts["etcd alone"] = self.served(self.directory, 5) == last
            damage.restart(history, self.directory, 1)
            self.name += "-restarted"
            counts["after two starts"] = self.salvage(commit)[1]
            lay_out()
            counts["bbolt surgery"] = counts["etcd alone"] or self.surgery() == last
        self.name += "-torn"
        lay_out(damage.torn_wal(history, commits, dice))
        counts["WAL torn too"] = self.salvage(commit, has_wal=False)[1]
        if row == "in a compaction":
            self.name = self.name.removesuffix("-torn") + "-old-leaf"
            for db in damage.old_leaves_as_root(history, commit, dice):
                lay_out()
                self.salvage(commit)
        return counts

    def surgery(self):
        db, reverted = self.directory / "member/snap/db", self.directory / "reverted"
        command = [PEERS / "bbolt", "surgery", "revert-meta-page", db, "--output", reverted]
        if subprocess.run(command, capture_output=True, check=False).returncode:
            return None
        reverted.replace(db)
        return self.served(self.directory, 5)


def run_cuts(options, folder):
    snapshot, failures, table = folder / "objects.db", [], collections.defaultdict(collections.Counter)
    subprocess.run([HOLDFAST, "vault", "export", "--bump=none", "--file", REPOSITORY / "tests/data/k8s/k8s.db.zst", "--to", snapshot],
                   check=True, capture_output=True)
    objects, cuts = values(formats.state(snapshot.read_bytes())), options.cuts
    rows = {ANY: cuts, "in a compaction": cuts * 0.12, "in a defragmentation": cuts * 0.04, "at the end of a defragmentation": cuts * 0.04}
    for place, version in enumerate(options.versions):
        history = History(version, folder / version, objects, options.seed + place, options.periods)
        trial = Trial(history, folder, options, failures)
        for kind in damage.KINDS:
            trial.kind(kind)
        for row, count in rows.items():
            for number in range(place, max(1, round(count)), len(options.versions)):
                table[row].update({column: int(counts) for column, counts in trial.cut(row, number).items()})
        print(f"{version}: commits", dict(collections.Counter(commit.phase for commit in history.commits)), flush=True)
    columns = [column for column in COLUMNS if column in table[ANY]]
    print(f"\nResults with the last state:\n\n| power cut | {' | '.join(columns)} |\n|{'---|' * (len(columns) + 1)}")
    for row, counts in table.items():
        print(f"| {row} | {' | '.join(str(counts[column]) for column in columns)} |")
    if cuts >= 500 and table[ANY]["salvage"] < 0.95 * cuts:
        failures.append("fewer than 95 % have the last state")
    return failures


def run(options, folder):
    failures = run_cuts(options, folder) if options.cuts and not options.history else []
    if options.histories or options.history:
        failures += judge.run(options, folder / "history", HOLDFAST)
    return f"FAILED: {', '.join(failures)}" if failures else 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cuts", type=int, default=500, help="0 also leaves out the kinds of damage")
    parser.add_argument("--histories", type=int, default=0, help="how many histories with a second act")
    parser.add_argument("--history", type=int, nargs="+", help="run only the histories with these numbers")
    parser.add_argument("--refusals", action="store_true", help="histories in which etcd refuses many requests")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--versions", nargs="+", default=["3.4", "3.5", "3.6", "3.7"])
    parser.add_argument("--periods", type=int, default=4, help="compactions in the recorded part of a history")
    parser.add_argument("--peers", action="store_true", help="also start etcd, and try bbolt's surgery")
    parser.add_argument("--keep", type=pathlib.Path, help="a folder for the directories that fail or could be exact")
    options = parser.parse_args()
    if not os.environ.get("SALVAGE_INSIDE"):
        if subprocess.run(["unshare", "-rn", "true"], check=False).returncode:
            return 77
        os.execvpe("unshare", ["unshare", "-rn", sys.executable, *sys.argv], {**os.environ, "SALVAGE_INSIDE": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="holdfast-salvage-") as folder:
        return run(options, pathlib.Path(folder))


if __name__ == "__main__":
    sys.exit(main())
