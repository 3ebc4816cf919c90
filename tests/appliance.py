#!/usr/bin/env python3
"""Runs members of `holdfast run` under writes, and takes volumes and the store away from them.

Each scenario has a network and processes of its own. A name that ends in `+kill` also has each
member killed at each of its steps. Without names, all run. HOLDFAST_BIN names the binary, and
HOLDFAST_EARLIER that of a release for `rolling_upgrade`, which runs only with it.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).with_suffix("")))
from members import HOLDFAST, PEERS, Cluster
from old_data import OLD_DATA
from scenarios import OTHERS, ROWS
from servers import SERVERS
from users import USERS

ALL = OTHERS + ROWS + OLD_DATA + USERS + SERVERS
SCENARIOS = {scenario.__name__: scenario for scenario in ALL}
KILLED = [f"{row.__name__}+kill" for row in ROWS]
UNSHARE = ["unshare", "-rnpf", "--mount-proc", "--kill-child"]


def passes(name: str, keep: Path | None, server: str) -> bool:
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        done = subprocess.run(
            [*UNSHARE, sys.executable, Path(__file__).resolve(), "--inside", name,
             "--server", server], cwd=folder,
            env={"PATH": os.environ["PATH"], "HOLDFAST_BIN": str(HOLDFAST),
                 "HOLDFAST_PEERS": str(PEERS),
                 "HOLDFAST_EARLIER": os.environ.get("HOLDFAST_EARLIER", "")},
            capture_output=True, text=True, check=False)
        logs = {log: log.read_text().splitlines() for log in sorted(Path(folder).glob("*.log"))}
        for log, lines in logs.items():
            if keep:
                shutil.copy(log, keep / f"{name}-{log.name}")
            if done.returncode:
                print(*(f"{log.stem}: {line[:400]}" for line in lines[-12:]), sep="\n")
    kills = sum(lines.count("KILLED") for lines in logs.values())
    result = f"FAILED\n{done.stderr}" if done.returncode else "ok"
    print(f"{name}: {time.monotonic() - began:.0f} s, {kills} kills: {result}", flush=True)
    return done.returncode == 0 and (kills > 0) == (name in KILLED)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help=", ".join(SCENARIOS))
    parser.add_argument("--turn", type=int, help="run a seventh of them, chosen by this number")
    parser.add_argument("--rows", action="store_true", help="run only the table's rows, unkilled")
    parser.add_argument("--server", default="bundled", choices=["bundled", "3.5", "3.6", "3.7"])
    parser.add_argument("--keep", type=Path, help="a folder for the members' logs")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        Cluster.kills = arguments.inside in KILLED
        Cluster.server = arguments.server
        SCENARIOS[arguments.inside.removesuffix("+kill")]()
        return 0
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        print("skipped: needs user namespaces")
        return 77
    names = arguments.names or [*SCENARIOS, *KILLED]
    if arguments.rows:
        names = [row.__name__ for row in ROWS]
    if arguments.turn is not None:
        names = names[arguments.turn % 7::7]
    with ThreadPoolExecutor(4) as pool:
        results = pool.map(lambda name: passes(name, arguments.keep, arguments.server), names)
        return int(not all(list(results)))


if __name__ == "__main__":
    sys.exit(main())
