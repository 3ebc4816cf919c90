#!/usr/bin/env python3
"""Does what kubelet does for etcd's static pod: runs it, and anew when its manifest changes. The pod outlives kubelet.

While /run/no-api-server exists, it reads the manifest only at its start, as a kubelet that has not reached its API server.
"""

import contextlib
import os
import pathlib
import subprocess
import time

MANIFEST = pathlib.Path("/etc/kubernetes/manifests/etcd.yaml")
LINK = pathlib.Path("/run/image/etcd")


def runs():
    return subprocess.run(["pgrep", "-x", "etcd"], stdout=subprocess.DEVNULL, check=False).returncode == 0


def read():
    """`mv` from another file system writes it bit by bit."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            if (text := MANIFEST.read_text()).endswith("name: etcd\n"):
                return text
        time.sleep(0.02)


def start(manifest):
    words = [line.strip()[2:] for line in manifest.splitlines() if line.startswith("    - ") and ": " not in line]
    # In Holdfast's image `etcd` is a link to the one binary.
    program = LINK if "image: holdfast:" in manifest else words[0]
    with open("/root/etcd.log", "ab") as log:
        subprocess.run(["setsid", "--fork", program, *words[1:]], stdout=log, stderr=log, check=True)


LINK.parent.mkdir(exist_ok=True)
LINK.unlink(missing_ok=True)
LINK.symlink_to("/usr/local/bin/holdfast")
running = read()
if not runs():
    start(running)
while True:
    time.sleep(0.1)
    if not os.path.exists("/run/no-api-server") and read() != running:
        subprocess.run(["pkill", "-x", "etcd"], check=False)
        while runs():
            time.sleep(0.05)
        running = read()
        start(running)
