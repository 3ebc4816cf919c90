"""Runs `holdfast recover` on a machine with etcd.service: with mounts and processes of its own, and a stand-in systemctl."""

import contextlib
import json
import os
import shutil
import subprocess

from acts import CLUSTER
from etcd import CLIENT, IDENTITY, PEER, PEERS

SYSTEMCTL = r"""#!/bin/bash
unit() { cat /etc/systemd/system/etcd.service{,.d/*.conf} 2>/dev/null | sed -n "s/^$1=//p"; }
runs() { grep -qs etcd "/proc/$(cat /run/etcd.pid 2>/dev/null || echo 0)/cmdline"; }
case "$*" in
  *start*etcd*) runs || { eval "exec env $(unit Environment | xargs) $(unit ExecStart | tail -1)" &>/run/etcd.log </dev/null & echo $! >/run/etcd.pid; } ;;
  *stop*etcd*) while runs; do kill -9 "$(cat /run/etcd.pid)"; sleep 0.02; done ;;
  *is-active*etcd*) runs ;;
  *is-active*) exit 3 ;;
esac
"""
# The machine's processes end with this script, which waits for the end of its input.
BOOT = """mount --bind etc /etc && mount --bind lib /var/lib && mount --bind run /run && mount --bind local /usr/local/bin || exit
timeout 300 "$@" >out.json 2>err </dev/null; echo $?; read -r"""


def set_up(acts):
    root = acts.folder / "machine"
    for name in ("bin", "run", "local", "tmp", "etc/systemd/system"):
        (root / name).mkdir(parents=True)
    for name in ("passwd", "group", "hosts", "nsswitch.conf", "ld.so.cache"):
        with contextlib.suppress(FileNotFoundError):
            shutil.copy(f"/etc/{name}", root / "etc")
    (root / "bin/etcd").symlink_to(PEERS / f"etcd-{acts.version}")
    (root / "bin/holdfast").symlink_to(acts.holdfast)
    (root / "bin/systemctl").write_text(SYSTEMCTL)
    (root / "bin/systemctl").chmod(0o755)
    flags = [f"--data-dir={acts.directory}", *IDENTITY[:2], CLUSTER if acts.is_cluster else IDENTITY[2], f"--listen-peer-urls={PEER}",
             f"--listen-client-urls={CLIENT}", f"--advertise-client-urls={CLIENT}", "--heartbeat-interval=10", "--election-timeout=50"]
    (root / "etc/systemd/system/etcd.service").write_text(f"[Service]\nExecStart={root}/bin/etcd {' '.join(flags)}\n")


@contextlib.contextmanager
def recovered(acts, *flags):
    """Gives the exit code and the report, while the machine is still up."""
    if not (root := acts.folder / "machine").joinpath("bin").exists():
        set_up(acts)
    command = ["holdfast", "recover", "--yes", "-o", "json", *(acts.vault or ["--file", acts.backup]), *flags]
    with subprocess.Popen(["unshare", "-mpf", "--mount-proc", "--kill-child", "bash", "-c", BOOT, "-", *command], cwd=root,
                          env={"PATH": f"{root}/bin:{os.environ['PATH']}", "TMPDIR": str(root / "tmp")},
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as machine:
        code = int(machine.stdout.readline())
        yield code, json.loads((root / "out.json").read_text() or "null") or {"error": (root / "err").read_text()}
