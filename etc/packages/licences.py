#!/usr/bin/env python3
"""Prints the licence texts of every library in the binary, from the sources that cargo fetched."""

import json
import pathlib
import subprocess

TEXTS = ("LICENSE*", "LICENCE*", "COPYING*", "NOTICE*", "COPYRIGHT*")


def cargo(*words):
    run = subprocess.run(["cargo", *words], check=True, stdout=subprocess.PIPE, text=True)
    return run.stdout


tree = cargo("tree", "--locked", "-p", "holdfast", "-e", "normal", "--prefix", "none", "-f", "{p}")
contained = {tuple(line.split()[:2]) for line in tree.splitlines() if line}
packages = json.loads(cargo("metadata", "--locked", "--format-version", "1"))["packages"]
for package in sorted(packages, key=lambda package: (package["name"], package["version"])):
    if package["source"] is None or (package["name"], "v" + package["version"]) not in contained:
        continue
    print(f"{'=' * 100}\n{package['name']} {package['version']}: {package['license']}\n")
    folder = pathlib.Path(package["manifest_path"]).parent
    # A C library lies in a folder of its crate, with a licence of its own.
    texts = {path for pattern in TEXTS for path in folder.rglob(pattern) if path.is_file()}
    for path in sorted(texts):
        print(path.read_text(errors="replace"))
