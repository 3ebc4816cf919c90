#!/usr/bin/env python3
"""Does what kubelet does for etcd's static pod: runs it while its manifest is there, and anew when the manifest changes."""

import pathlib
import subprocess
import time

MANIFEST = pathlib.Path("/etc/kubernetes/manifests/etcd.yaml")
LINK = pathlib.Path("/run/image/etcd")

LINK.parent.mkdir(exist_ok=True)
LINK.unlink(missing_ok=True)
LINK.symlink_to("/usr/local/bin/holdfast")
running, process = None, None
while True:
    try:
        wanted = MANIFEST.read_text()
    except FileNotFoundError:
        wanted = None
    if wanted != running:
        if process:
            process.terminate()
            process.wait()
            process = None
        if wanted:
            words = [line.strip()[2:] for line in wanted.splitlines() if line.startswith("    - ")]
            # In Holdfast's image `etcd` is a link to the one binary.
            program = LINK if "image: holdfast:" in wanted else None
            with open("/root/etcd.log", "ab") as log:
                process = subprocess.Popen(words, executable=program, stdout=log, stderr=log)
        running = wanted
    if process:
        process.poll()  # one that was killed does not stay as a zombie
    time.sleep(0.1)
