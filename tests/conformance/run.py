#!/usr/bin/env python3
"""Runs upstream's own suites on our server and on upstream's, side by side.

    tests/conformance/run.py --ours target/release/holdfast [--only REGEXP] [--suites common,e2e]

What is run: upstream's `common` and `e2e` suites, except for the tests in not-run.txt.

Each top-level test runs in a process, a network and a temporary folder of its own: upstream's tests
use fixed ports, and after a failure the suite skips whatever follows in the same process.

What must hold: a test that passes on upstream's binary passes on ours. Some tests have deadlines
that a busy machine misses, so one that fails on ours is repeated alone before it counts, and one
that fails on both is repeated on upstream's before it is excused.

With --our-tools, TestCtlV3AuthFromKeyPerm and two TestCtlV3GetRevokedCRL tests fail because of
intended differences. The TestWatchDelay tests fail on both servers on a busy machine.
"""

import argparse
import concurrent.futures
import os
import pathlib
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).resolve().parent
# Seconds for one top-level test; upstream's longest takes about 250.
PATIENCE = 450
# They begin first, so that the others run while they wait.
LONGEST = (("common", "TestMemberAdd"), ("common", "TestMemberRemove"))
# How often a test that differs is repeated.
REPEATS = 3
# Whatever happens, one test's output is not more than this.
MOST_OUTPUT_BYTES = 64 << 20

NAMESPACES = ["unshare"] + (["--user", "--map-root-user"] if os.geteuid() != 0 else [])
NAMESPACES += ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
LOOPBACK = """
ip link set lo up
ip addr add 10.99.0.1/32 dev lo
ip route add default dev lo src 10.99.0.1
exec "$@"
"""

STARTED = re.compile(r"^\x16?=== (?:RUN|NAME|CONT)\s+(\S+)")
ENDED = re.compile(r"^\s*\x16?--- (PASS|FAIL|SKIP): (\S+) \(")

LEAKED = "Found leaked goroutined BEFORE test"


class Outcome:
    """What one top-level test came to: a verdict for each leaf."""

    def __init__(self):
        self.verdicts = {}
        self.output = {}

    def leaves(self):
        names = list(self.verdicts)
        below = {name: [self.verdicts[other] for other in names if other.startswith(name + "/")] for name in names}
        # A test can fail by itself, for example by its time limit, while none of its sub tests has.
        return {
            name: verdict for name, verdict in self.verdicts.items()
            if not below[name] or verdict == "FAIL" and "FAIL" not in below[name]
        }


def lines_of(path):
    """The lines of a data file without comments; name and what follows it."""
    found = {}
    if path.exists():
        for line in path.read_text().splitlines():
            line = line.strip()
            if line and not line.startswith("#"):
                name, _, rest = line.partition(" ")
                found[name] = rest.strip()
    return found


def tests_of(suites, suite):
    listed = subprocess.run(
        [suites / f"{suite}.test", "-test.list", "."],
        cwd=suites, capture_output=True, text=True, check=True,
        env=dict(os.environ, TMPDIR=tempfile.gettempdir()),
    )
    return [name for name in listed.stdout.split() if name.startswith("Test")]


def skip_pattern(names):
    """Go's -test.skip for these sub tests; each element of a name is matched by itself."""
    quoted = ["/".join(f"^{re.escape(part)}$" for part in name.split("/")) for name in names]
    return "|".join(quoted)


def read_output(text, outcome):
    current = None
    for line in text.split("\n"):
        begun = STARTED.match(line)
        if begun:
            current = begun.group(1)
            continue
        ended = ENDED.match(line)
        if ended:
            outcome.verdicts[ended.group(2)] = ended.group(1)
            continue
        if current:
            outcome.output.setdefault(current, []).append(line)
            if LEAKED in line:
                outcome.output[current].append("skipped after a leak")


def run_test(suites, suite, test, binaries, without, keep, patience=PATIENCE):
    """One test against the programs in a folder; what it says goes to the folder `keep`, if any."""
    outcome = Outcome()
    work = pathlib.Path(tempfile.mkdtemp(prefix="conformance-"))
    try:
        # The suites look for their files relative to where they run.
        run_in = work / "tests" / suite
        run_in.mkdir(parents=True)
        (work / "tests" / "fixtures").symlink_to(suites / "fixtures")
        (work / "etcd.conf.yml.sample").symlink_to(suites / "etcd.conf.yml.sample")
        (work / "tmp").mkdir()
        command = NAMESPACES.copy()
        command += ["bash", "-c", LOOPBACK, "conformance", str(suites / f"{suite}.test")]
        command += ["-test.v=test2json", f"-test.timeout={patience}s", f"-test.run=^{test}$"]
        command += [f"-bin-dir={binaries}"]
        if without:
            command.append("-test.skip=" + skip_pattern(without))
        environment = {
            key: value for key, value in os.environ.items() if not key.startswith("ETCD")
        }
        environment["TMPDIR"] = str(work / "tmp")
        # Where the robustness harness puts what it has when it fails.
        environment["RESULTS_DIR"] = str(keep or work)
        log = work / "output"
        with open(log, "wb") as sink:
            process = subprocess.Popen(
                command, cwd=run_in, env=environment, stdin=subprocess.DEVNULL,
                stdout=sink, stderr=subprocess.STDOUT, start_new_session=True,
            )
            try:
                process.wait(timeout=patience + 30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        with open(log, "rb") as source:
            text = source.read(MOST_OUTPUT_BYTES).decode(errors="replace")
        read_output(text, outcome)
        # Two tests pass and leave a goroutine of their own behind, which changes the exit code.
        ended_well = process.returncode == 0 or "PASS\nUnexpected goroutines running" in text
        if not outcome.verdicts or (not ended_well and "FAIL" not in outcome.verdicts.values()):
            outcome.verdicts[test] = "FAIL"
            outcome.output.setdefault(test, []).append(text[-2000:])
        if keep:
            keep.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(log, keep / f"{suite}-{test.replace('/', '-')}.log")
    finally:
        shutil.rmtree(work, ignore_errors=True)
    return outcome


def exit_without_namespaces():
    """Without them every test would fail on both sides, which would look like agreement."""
    tried = subprocess.run([*NAMESPACES, "true"], capture_output=True, text=True)
    if tried.returncode:
        print(f"conformance: SKIPPED: {tried.stderr.strip()}")
        sys.exit(77)


def folder(work, name, programs):
    place = work / name
    place.mkdir()
    for called, program in programs.items():
        link(program, place / called)
    return place


def link(program, target):
    """A copy under its own name: the server looks at how it is called."""
    try:
        os.link(program, target)
    except OSError:
        shutil.copy2(program, target)


def peers_folder():
    peers = os.environ.get("HOLDFAST_PEERS")
    if not peers:
        cache = os.environ.get("XDG_CACHE_HOME", os.path.expanduser("~/.cache"))
        peers = os.path.join(cache, "holdfast", "peers")
    return peers


def arguments():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ours", required=True, help="our program")
    parser.add_argument("--peers", default=peers_folder(), help="where upstream's programs are")
    parser.add_argument("--suites", default="common,e2e")
    parser.add_argument("--only", default=".", help="regular expression of top-level tests")
    parser.add_argument("--skip", default="^$", help="regular expression of top-level tests to leave out")
    parser.add_argument("--jobs", type=int, default=3 * (os.cpu_count() or 1), help="tests mostly wait")
    parser.add_argument("--our-tools", action="store_true", help="etcdctl and etcdutl are ours too")
    parser.add_argument("--ours-only", action="store_true", help="run upstream's only where ours does not pass")
    parser.add_argument("--seconds", type=float, help="begin no further test after this time")
    parser.add_argument("--seed", default="", help="decides the order of the tests")
    parser.add_argument("--logs", type=pathlib.Path, help="keep each test's output in this folder")
    return parser.parse_args()


class Run:
    """The outcome of each top-level test on each side."""

    def __init__(self, options, suites, sides):
        self.options, self.suites, self.sides = options, suites, sides
        self.not_run = lines_of(HERE / "not-run.txt")
        self.outcomes = {}

    def test(self, side, suite, test, passed=()):
        """Runs a test, without the sub tests that have passed before."""
        without = [name.partition(":")[2] for name in self.not_run if name.startswith(f"{suite}:{test}/")]
        keep = self.options.logs / side if self.options.logs else None
        outcome = run_test(self.suites, suite, test, self.sides[side], [*without, *passed], keep)
        outcome.verdicts.update(dict.fromkeys(passed, "PASS"))
        self.outcomes[side, suite, test] = outcome
        if failed := self.leaves(side, suite, test, "FAIL"):
            print(f"{side:9} FAIL {suite} {' '.join(failed)}", flush=True)

    def leaves(self, side, suite, test, verdict):
        leaves = self.outcomes.get((side, suite, test), Outcome()).leaves()
        return [leaf for leaf in leaves if leaves[leaf] == verdict]

    def differences(self, suite, test):
        """What passes on upstream's and not on ours."""
        ours = self.leaves("ours", suite, test, "PASS")
        missing = [leaf for leaf in self.leaves("upstream", suite, test, "PASS") if leaf not in ours]
        # A test that fails after all its sub tests have passed is no leaf on upstream's side.
        theirs = self.outcomes.get(("upstream", suite, test), Outcome()).verdicts
        failed = [leaf for leaf in self.leaves("ours", suite, test, "FAIL") if theirs.get(leaf) == "PASS"]
        return sorted({*missing, *failed})

    def excused(self, suite, test):
        """What passes on neither, unless both skip it without a failure on upstream's."""
        theirs = self.outcomes.get(("upstream", suite, test), Outcome()).verdicts
        missed = self.leaves("ours", suite, test, "FAIL")
        if "FAIL" in theirs.values():
            missed += self.leaves("ours", suite, test, "SKIP")
        return [leaf for leaf in missed if theirs.get(leaf) != "PASS"]

    def settled(self, side, suite, test):
        """The sub tests that passed and need no repetition: no test above them failed by itself."""
        failed = tuple(leaf + "/" for leaf in self.leaves(side, suite, test, "FAIL"))
        return [leaf for leaf in self.leaves(side, suite, test, "PASS") if not leaf.startswith(failed)]

    def all(self):
        """Runs the chosen tests, and returns their names."""
        options, began = self.options, time.monotonic()
        wanted = [
            (suite, test) for suite in options.suites.split(",") for test in tests_of(self.suites, suite)
            if re.search(options.only, test) and not re.search(options.skip, test)
            and f"{suite}:{test}" not in self.not_run
        ]
        random.Random(options.seed).shuffle(wanted)
        wanted.sort(key=lambda name: name not in LONGEST)

        def both(name):
            if options.seconds is None or time.monotonic() - began < options.seconds:
                self.test("ours", *name)
                if not options.ours_only or self.leaves("ours", *name, "FAIL"):
                    self.test("upstream", *name)
                elif self.leaves("ours", *name, "SKIP"):
                    self.test("upstream", *name, self.settled("ours", *name))

        with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
            list(pool.map(both, wanted))
        for name in wanted:
            self.repeat(*name)
        return wanted

    def repeat(self, suite, test):
        """Repeats a test where its outcome is in doubt. A repetition on one side can raise a doubt on the other."""
        in_doubt = {"upstream": self.excused, "ours": self.differences}
        left = dict.fromkeys(in_doubt, REPEATS)
        while side := next((side for side in left if left[side] and in_doubt[side](suite, test)), None):
            left[side] -= 1
            print(f"once more on {side}:", suite, test, flush=True)
            self.test(side, suite, test, self.settled(side, suite, test))

    def count(self, side, suite):
        def total(verdict):
            return sum(len(self.leaves(*key, verdict)) for key in self.outcomes if key[:2] == (side, suite))

        return f"{total('PASS')} passed, {total('FAIL')} failed, {total('SKIP')} skipped"


def main():
    options = arguments()
    peers = pathlib.Path(options.peers)
    suites = peers / "etcd-suites"
    if not (suites / "e2e.test").exists():
        sys.exit(f"upstream's suites are not in {suites}: run tests/peers/build.sh etcd-suites etcd-3.6 etcd-3.5")
    exit_without_namespaces()
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="conformance-") as work:
        work, our = pathlib.Path(work), pathlib.Path(options.ours).resolve()
        theirs = {name: peers / f"{name}-3.6" for name in ("etcd", "etcdctl", "etcdutl")}
        ours = dict.fromkeys(theirs, our) if options.our_tools else {**theirs, "etcd": our}
        last = {"etcd-last-release": peers / "etcd-3.5"}
        sides = {"ours": ours, "upstream": theirs}
        run = Run(options, suites, {side: folder(work, side, {**sides[side], **last}) for side in sides})
        names = run.all()
    differences = [(name, leaf) for name in names for leaf in run.differences(*name)]
    for name, leaf in differences:
        print(f"DIFFERENCE: {name[0]}:{leaf} passes on upstream's and not on ours")
        said = run.outcomes[("ours", *name)].output.get(leaf, [])
        print("\n".join(f"    {line[:300]}" for line in said[-15:]))
    for suite, test in names:
        for leaf in run.excused(suite, test):
            print(f"{suite}:{leaf} passes neither on ours nor on upstream's")
    for suite in options.suites.split(","):
        for side in ["ours"] if options.ours_only else sides:
            print(f"{suite}, {side}: {run.count(side, suite)}")
    if left := sum(("ours", *name) not in run.outcomes for name in names):
        print(f"{left} of {len(names)} top-level tests were not begun within {options.seconds:.0f} s")
    print(f"{time.monotonic() - began:.0f} s")
    if not any(run.leaves("ours", *name, "PASS") for name in names):
        sys.exit("conformance: no test passed on ours, so the agreement shows nothing")
    sys.exit(1 if differences else 0)


if __name__ == "__main__":
    main()
