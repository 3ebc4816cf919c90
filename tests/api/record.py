#!/usr/bin/env python3
"""Records the Rust interface of a release as a program that `make api` compiles.

    tests/api/record.py RELEASE

Run it in a checkout whose crates are those of the commit RELEASE, after adding the release to main.rs. It writes
RELEASE.rs.in beside itself, and never replaces such a file. The crates are described by rustdoc's JSON, an unstable
format that RUSTC_BOOTSTRAP unlocks. `cargo doc` would check every dependency again, so rustdoc gets the libraries of
the tests' build.
"""

import itertools
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from program import SEND, Definition, Program, numbered
from syntax import Json

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CARGO = os.environ.get("CARGO", "cargo")
BUILD = [CARGO, "build", "--workspace", "--locked", "--message-format=json", "--test"]
UNSTABLE = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
# The version of the JSON that these scripts were written for: that of Rust 1.95.
FORMAT_VERSION = 57
# Libraries that only our tests use.
UNRELEASED = ("holdfast-tests", "holdfast-peers")
# Crates whose items a program takes from another crate.
FACADES = {
    "alloc": "std",
    "core": "std",
    "clap_builder": "clap",
    "futures_core": "futures",
    "futures_util": "futures",
    "http_body": "hyper::body",
    "rustls": "tokio_rustls::rustls",
    "rustls_pki_types": "tokio_rustls::rustls::pki_types",
    "serde_core": "serde",
    "serde_yaml_ng": "serde_yaml",
    "tower_service": "tower",
}
# Modules of dependencies that export items from elsewhere in their crate.
EXPORTING = {"rustls": [["client", "danger"], ["crypto"], ["sign"]]}
# What every module has imported. Short names keep the file small.
PRELUDE = {
    *("std::boxed::Box", "std::option::Option", "std::result::Result", "std::string::String", "std::vec::Vec"),
    *("std::clone::Clone", "std::convert::From", "std::default::Default", "std::future::Future"),
    *("std::cmp::Eq", "std::cmp::Ord", "std::cmp::PartialEq", "std::cmp::PartialOrd"),
    *("std::marker::Copy", "std::marker::Send", "std::marker::Sync"),
}


def output(command: list[str], env: dict[str, str] | None = None) -> str:
    return subprocess.run(command, cwd=ROOT, env=env, check=True, text=True, stdout=subprocess.PIPE).stdout


def describe_crates() -> dict[str, Json]:
    """Builds the libraries, and returns rustdoc's JSON for each by the crate's name."""
    messages = [json.loads(line) for line in output([*BUILD, "tidy"]).splitlines()]
    libraries = [
        message
        for message in messages
        if message["reason"] == "compiler-artifact" and {"lib", "rlib", "proc-macro"} & set(message["target"]["kind"])
    ]
    generated = {message["package_id"]: message["out_dir"] for message in messages if "out_dir" in message}
    host = output(["rustc", "--print", "host-tuple"]).strip()
    metadata = json.loads(output([CARGO, "metadata", "--locked", "--format-version=1", "--filter-platform", host]))
    packages = {package["id"]: package for package in metadata["packages"]}
    dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    folder = Path(metadata["target_directory"]) / "api"
    crates = {}
    for library in sorted(libraries, key=lambda library: library["target"]["name"]):
        package = packages[library["package_id"]]
        if package["id"] not in metadata["workspace_members"] or package["name"] in UNRELEASED:
            continue
        name = library["target"]["name"]
        print(f"record: describing {name}", file=sys.stderr)
        variables = {
            "CARGO_MANIFEST_DIR": str(Path(package["manifest_path"]).parent),
            "CARGO_PKG_VERSION": package["version"],
            "OUT_DIR": generated.get(package["id"], ""),
        }
        command = ["rustdoc", "-Zunstable-options", "--output-format=json", "--cap-lints=allow", f"--out-dir={folder}"]
        command += [library["target"]["src_path"], f"--crate-name={name}", f"--edition={package['edition']}"]
        command += [f'--cfg=feature="{feature}"' for feature in library["features"]]
        output([*command, *externs(library, dependencies[package["id"]], libraries)], UNSTABLE | variables)
        crates[name] = json.loads((folder / f"{name}.json").read_text())
        if crates[name]["format_version"] != FORMAT_VERSION:
            print(f"record: the JSON is not of version {FORMAT_VERSION}; compare the two formats", file=sys.stderr)
    return crates


def externs(library: Json, dependencies: list[Json], libraries: list[Json]) -> Iterator[str]:
    """The options that give rustdoc the dependencies with which a library was compiled."""
    # A package is built twice if a build script uses it too. The library lists the builds that it has used.
    used = output(["rustc", "-Zls=root", library["filenames"][0]], UNSTABLE)
    for dependency in dependencies:
        files = [Path(built["filenames"][0]) for built in libraries if built["package_id"] == dependency["pkg"]]
        files.sort(key=lambda file: file.stem.removeprefix("lib") not in used)
        if files and any(use["kind"] is None for use in dependency["dep_kinds"]):
            yield f"--extern={dependency['name']}={files[0]}"
            yield f"-Ldependency={files[0].parent}"


def failing(file: Path, lines: list[str]) -> dict[int, str]:
    """Compiles the lines as the release's file, and returns the errors by the index of their line."""
    file.write_text("".join(f"{line}\n" for line in numbered(lines)))
    result = subprocess.run([*BUILD, "api"], cwd=ROOT, check=False, text=True, capture_output=True)
    errors = {}
    for message in (json.loads(line).get("message") for line in result.stdout.splitlines()):
        for span in message["spans"] if message and message["level"] == "error" else []:
            place = span
            while place["expansion"] and not place["file_name"].endswith(file.name):
                place = place["expansion"]["span"]
            if span["is_primary"] and place["file_name"].endswith(file.name):
                errors[place["line_start"] - 1] = message["rendered"]
    if result.returncode != 0 and not errors:
        sys.exit(f"record: `make api` fails outside {file.name}:\n{result.stderr}")
    return errors


def candidates(defined: Definition) -> list[str]:
    """The paths that an item of a dependency may have: its definition, with fewer and fewer of its modules."""
    crate, *modules, name = defined
    choices = (kept for count in range(len(modules), -1, -1) for kept in itertools.combinations(modules, count))
    return ["::".join((FACADES.get(crate, crate), *kept, name)) for kept in (*choices, *EXPORTING.get(crate, []))]


def foreign_paths(crates: dict[str, Json], file: Path) -> dict[Definition, str]:
    """Asks the compiler for a public path to each item of a dependency that the crates show."""
    wanted: dict[Definition, str] = {}
    Program(crates, lambda defined: wanted.setdefault(defined, "Unknown")).lines()
    paths = sorted({path for defined in wanted for path in candidates(defined)})
    while errors := failing(file, [f"use {path} as _;" for path in paths]):
        paths = [path for index, path in enumerate(paths) if index not in errors]
    found = {defined: next((path for path in candidates(defined) if path in paths), "") for defined in wanted}
    if missing := sorted("::".join(defined) for defined, path in found.items() if not path):
        sys.exit(
            f"record: add the crates of these to FACADES or EXPORTING, or to the binary's dev-dependencies: {missing}"
        )
    return {defined: defined[-1] if path in PRELUDE else path for defined, path in found.items()}


def record(release: str, file: Path) -> None:
    crates = describe_crates()
    program = Program(crates, foreign_paths(crates, file).__getitem__)
    lines = [f"// The Rust interface of release {release}, written by record.py. Never edit it.", *program.lines()]
    while errors := failing(file, lines):
        # The only claim that the release may refuse is that a future is `Send`.
        if wrong := [error for index, error in errors.items() if SEND not in lines[index]]:
            sys.exit("".join(wrong) + f"record: the release does not compile {len(wrong)} of its own lines")
        lines = [line.replace(SEND, "") if index in errors else line for index, line in enumerate(lines)]
    for item in program.untyped:
        print(f"record: only the name is checked, since a type has no public path: {item}", file=sys.stderr)
    print(f"record: {len(program.exports)} paths, {len(lines)} lines", file=sys.stderr)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    release = sys.argv[1]
    file = HERE / f"{release}.rs.in"
    if file.exists():
        sys.exit(f"record: {file} exists, and a release does not change")
    if file.name not in (HERE / "main.rs").read_text():
        sys.exit(f"record: include {file.name} in {HERE / 'main.rs'} first")
    sources = ["*/src/*.rs", "*.proto", "*/build.rs", ":!tests"]
    if changed := output(["git", "diff", "--name-only", release, "--", *sources]):
        sys.exit(f"record: these files differ from {release}:\n{changed}")
    try:
        record(release, file)
    except BaseException:
        file.unlink(missing_ok=True)
        raise


if __name__ == "__main__":
    main()
