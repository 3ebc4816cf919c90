#!/usr/bin/env python3
"""Runs the services of etc/compose without a Docker engine, and deletes their volumes.

`docker-compose config` validates the file and supplies commands, users, variables and mounts. Each
service is process 1 in namespaces of its own, on the read-only files of the real image. As under
Docker, a new volume is a copy of its mount point. Published ports and restarts are not imitated.

    HOLDFAST_BIN     default target/debug/holdfast
    HOLDFAST_PEERS   has docker-compose, from `tests/peers/build.sh docker-compose`
    VERBOSE=1        prints the containers' logs also after a success

Needs root and buildah. Exit code 77: it cannot run here.
"""

import base64
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
CACHE = Path(os.environ.get("XDG_CACHE_HOME", "~/.cache")).expanduser()
PEERS = Path(os.environ.get("HOLDFAST_PEERS", CACHE / "holdfast/peers")).resolve()
COMPOSE = PEERS / "docker-compose"
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
PATIENCE = 180


class Failed(Exception):
    """What was expected, and what was seen."""


def expect(condition: object, text: str) -> None:
    if not condition:
        raise Failed(text)


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    expect(done.returncode == 0, f"{command}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def eventually(check: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while True:
        try:
            check()
            return
        except Failed:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)


def unpack_image(binary: str) -> dict:
    """Builds the image, unpacks it to image/, and returns its configuration."""
    storage = Path("storage.conf").resolve()
    folders = f'graphroot = "{storage.parent}/layers"\nrunroot = "{storage.parent}/run"\n'
    storage.write_text(f'[storage]\ndriver = "vfs"\n{folders}')
    run("install", "-s", binary, "holdfast")
    run("env", f"CONTAINERS_STORAGE_CONF={storage}", ROOT / "etc/packages/container/build.sh", ".")
    run("tar", "-xf", "holdfast.tar")
    [manifest] = json.loads(Path("manifest.json").read_text())
    Path("image").mkdir()
    for layer in manifest["Layers"]:
        run("tar", "--numeric-owner", "-C", "image", "-xf", layer)
    return json.loads(Path(manifest["Config"]).read_text())["config"]


def read_project() -> dict:
    """Prepares the key file as the head of compose.yaml says."""
    for name in "compose.yaml", "agent.yaml":
        shutil.copyfile(ROOT / "etc/compose" / name, name)
    secret = f"secret: {base64.b64encode(os.urandom(32)).decode()}"
    keys = (ROOT / "etc/encryption.yaml").read_text()
    Path("encryption.yaml").write_text(re.sub("secret: .*", secret, keys))
    for line in re.findall("#   (?:sudo )?(ch.*)", Path("compose.yaml").read_text()):
        run(*shlex.split(line))
    return json.loads(run(COMPOSE, "-f", "compose.yaml", "config", "--format", "json"))


def connect(names: list[str]) -> None:
    """Gives each service a network namespace of its name, on one bridge."""
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "add", "switch", "up", "type", "bridge")
    hosts = "127.0.0.1 localhost\n"
    for number, name in enumerate(names, 1):
        for line in (
            f"netns add {name}",
            f"link add to{number} up master switch type veth peer name eth0 netns {name}",
            f"-n {name} address add 10.9.0.{number}/24 dev eth0",
            f"-n {name} link set eth0 up",
            f"-n {name} link set lo up",
        ):
            run("ip", *line.split())
        hosts += f"10.9.0.{number} {name}\n"
    Path("image/etc/hosts").write_text(hosts)


class Container:
    """A service that has been started."""

    def __init__(self, name: str, project: dict, image: dict) -> None:
        self.name, self.service = name, project["services"][name]
        variables = [f"{key}={value}" for key, value in self.service["environment"].items()]
        self.as_user = [
            *("setpriv", "--no-new-privs", "env", "-i", *image["Env"], *variables),
            *("/usr/sbin/chroot", f"--userspec={self.service['user']}", "--groups="),
            str(Path("image").resolve()),
        ]
        steps = [
            ["hostname", self.service.get("hostname", "unnamed")],
            *self.prepare_mounts(project),
            ["exec", *self.as_user, *image["Entrypoint"], *self.service["command"]],
        ]
        command = ["nsenter", f"--net=/run/netns/{name}", "unshare", "--mount", "--uts", "--pid"]
        command += ["--kill-child", "sh", "-ec", "\n".join(map(shlex.join, steps))]
        with open(f"{name}.log", "a") as log:
            self.parent = subprocess.Popen(command, stdout=log, stderr=log)

    def prepare_mounts(self, project: dict) -> list[list[str]]:
        Path("image/proc").mkdir(exist_ok=True)
        steps = [["mount", "-o", "bind,ro", "image", "image"]]
        steps.append(["mount", "-t", "proc", "proc", "image/proc"])
        files = {device: device for device in ("/dev/null", "/dev/urandom")}
        for kind in "configs", "secrets":
            for one in self.service[kind]:
                files[one["target"]] = project[kind][one["source"]]["file"]
        for target, source in files.items():
            point = Path(f"image{target}")
            point.parent.mkdir(exist_ok=True)
            point.touch()
            steps.append(["mount", "-o", "bind,ro", source, str(point)])
        for one in self.service["volumes"]:
            volume = f"volume-{one['source']}"
            if not Path(volume).exists():
                run("cp", "-a", f"image{one['target']}", volume)
            steps.append(["mount", "--bind", volume, f"image{one['target']}"])
        return steps

    def pid(self) -> str:
        if self.parent.poll() is not None:
            sys.exit(f"{self.name} has ended with {self.parent.returncode}")
        return run("ps", "-o", "pid=", "--ppid", str(self.parent.pid))

    def execute(self, *command: str) -> str:
        return run("nsenter", "-t", self.pid(), "-m", "-n", "-p", "-u", *self.as_user, *command)

    def ctl(self, *words: str) -> str:
        return self.execute("holdfast", "ctl", *words)

    def check_health(self) -> None:
        self.execute(*self.service["healthcheck"]["test"][1:])

    def await_success(self) -> None:
        code = self.parent.wait(PATIENCE)
        expect(code == 0, f"{self.name} has ended with {code}")


def up(project: dict, image: dict) -> list[Container]:
    services = project["services"]
    first = {name for service in services.values() for name in service.get("depends_on", {})}
    for name in first:
        Container(name, project, image).await_success()
    members = [Container(name, project, image) for name in services if name not in first]
    for member in members:
        eventually(member.check_health)
    listed = json.loads(members[0].ctl("member", "list", "-w", "json"))["members"]
    voters = sorted(one["name"] for one in listed if not one.get("isLearner"))
    expect(voters == [member.name for member in members], f"the voters are {voters}")
    return members


def down(members: list[Container]) -> None:
    for member in members:
        os.kill(int(member.pid()), signal.SIGTERM)
    for member in members:
        member.await_success()


def test(binary: str) -> None:
    project, image = read_project(), unpack_image(binary)
    connect(list(project["services"]))
    members = up(project, image)
    eventually(lambda: members[0].execute("holdfast", "status"))
    members[0].execute("holdfast", "drill")
    print(members[0].execute("holdfast", "member", "status"), flush=True)
    own = [name for name, volume in project["volumes"].items() if not volume.get("external")]
    for title, volumes in ("down", []), ("down --volumes", own):
        members[0].ctl("put", "last", title)
        down(members)
        for name in volumes:
            shutil.rmtree(f"volume-{name}")
        began = time.monotonic()
        members = up(project, image)
        for member in members:
            found = member.ctl("get", "last", "--print-value-only")
            expect(found == title, f"after `{title}`, {member.name} has {found!r}")
        took = time.monotonic() - began
        print(f"{title}, up: three voters with the last write in {took:.0f} s", flush=True)
    down(members)


def main() -> int:
    try:
        expect(COMPOSE.exists(), "run `tests/peers/build.sh docker-compose`")
        expect(shutil.which("buildah"), "buildah is missing: run `make packages`")
        run(*ISOLATED, "true")
    except Failed as reason:
        print(f"compose: SKIPPED: {reason}", file=sys.stderr)
        return 77
    binary = Path(os.environ.get("HOLDFAST_BIN", ROOT / "target/debug/holdfast")).resolve()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory() as work:
        # All containers end with this process's namespace.
        command = [*ISOLATED, sys.executable, __file__, "--inside", work, str(binary)]
        code = subprocess.run(command, stdin=subprocess.DEVNULL, umask=0o22, check=False).returncode
        if code or os.environ.get("VERBOSE"):
            for log in sorted(Path(work).glob("*.log")):
                print(f"--- {log.stem}", *log.read_text().splitlines()[-60:], sep="\n")
    return code


if __name__ == "__main__":
    if sys.argv[1:2] == ["--inside"] and os.getpid() == 1:
        os.chdir(sys.argv[2])
        test(sys.argv[3])
    else:
        sys.exit(main())
