"""Machines for the runbooks: each has this machine's files with a layer of its own above them, a network that nobody else
reaches, and a shell that stays open. Needs root."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import threading
import time

SETUP = r"""
set -e
umask 022
mount -t tmpfs none "$0"
mkdir "$0/up" "$0/work" "$0/root"
mount -t overlay none -o "lowerdir=/,upperdir=$0/up,workdir=$0/work" "$0/root"
for folder in /sys /dev; do mount --rbind "$folder" "$0/root$folder"; done
mount -t proc none "$0/root/proc"
mount -t tmpfs none "$0/root/tmp"
mount -t tmpfs none "$0/root/run"
mount -t tmpfs none "$0/root/root"
rm -rf "$0/root"/etc/{kubernetes,holdfast,rancher} "$0/root"/var/lib/{etcd,holdfast,kubelet,rancher}*
rm -rf "$0/root"/{etc/default,etc/systemd/system{,/*.wants},usr/lib/systemd/system}/{etcd,holdfast,kubelet,k3s,rke2}*
mkdir -p "$0/root/var/lib/etcd" "$0/root/etc/holdfast" "$0/root/etc/kubernetes/manifests"
chmod 700 "$0/root/var/lib/etcd"
while [ $# -gt 0 ]; do
  rm -f "$0/root/usr/local/bin/$1"
  touch "$0/root/usr/local/bin/$1"
  mount --bind "$2" "$0/root/usr/local/bin/$1"
  shift 2
done
ip link set lo up
echo ready
# The first process of a machine: it collects those whose parents have ended.
while :; do sleep 3600; done
"""
HUB = "ip link add br0 address 02:00:00:00:00:09 type bridge && ip addr add 10.0.0.9/24 dev br0 && ip link set br0 up"
OURS = ("AWS_", "ETCD", "HOLDFAST_")
BLOCK_SECONDS = 240


class Refused(Exception):
    """This machine gives no namespaces, mounts or network devices; with its reason."""


class Machine:
    """Ended by `end`, with all that runs on it."""

    def __init__(self, name, programs, hub=None):
        self.name = name
        self.layer = tempfile.mkdtemp(prefix="holdfast-runbook-")
        self.holder = subprocess.Popen(
            # Whatever ends this program ends the machine, too.
            ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
            + ["--propagation", "private", "bash", "-c", SETUP, self.layer]
            + [word for pair in programs.items() for word in pair],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        printed = []
        for line in self.holder.stdout:
            if line == "ready\n":
                break
            printed.append(line)
        else:
            self.holder.wait()
            shutil.rmtree(self.layer, ignore_errors=True)
            raise Refused("".join(printed).strip())
        # `unshare` itself stays outside of the namespace of processes; its child is the machine.
        children = pathlib.Path(f"/proc/{self.holder.pid}/task/{self.holder.pid}/children").read_text()
        self.id = children.split()[0]
        environment = {key: value for key, value in os.environ.items() if not key.startswith(OURS)}
        environment.update(PATH="/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", HOME="/root", COLUMNS="1000")
        self.shell = subprocess.Popen(
            ["nsenter", "-t", self.id, "--net", "--mount", "--uts", "--pid", "chroot", f"{self.layer}/root"]
            + ["bash", "--noprofile", "--norc"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment)
        self.succeed("cd /root; set -o pipefail; trap 'echo \"FAILED: $BASH_COMMAND\"; failed=1' ERR")
        try:
            self.succeed(f"umask 022; hostname {name}")
            self.connect(hub)
        except (Refused, AssertionError):
            self.end()
            raise

    def connect(self, hub):
        """Joins the network of the hub, or makes it."""
        if not hub:
            well, printed = self.run(HUB)
            if not well:
                raise Refused(printed.strip())
            return
        # The link of a machine that has ended goes away only after a while.
        number, link = self.name[-1], f"to{self.id}"
        made = subprocess.run(
            ["nsenter", "-t", self.id, "--net", "ip", "link", "add", "eth0", "type", "veth"]
            + ["peer", "name", link, "netns", hub.id], capture_output=True, text=True)
        if made.returncode:
            raise Refused(made.stderr.strip())
        # A machine that replaces another is found at once, whatever its neighbours remember.
        self.succeed(f"ip addr add 10.0.0.{number}/24 dev eth0 && ip link set eth0 address 02:00:00:00:00:0{number} up")
        hub.succeed(f"ip link set {link} master br0 up")

    def put(self, path, content, mode=0o600):
        """Writes a file of the machine."""
        target = f"/proc/{self.id}/root{self.layer}/root{path}"
        os.makedirs(os.path.dirname(target), exist_ok=True)
        with open(target, "wb") as file:
            file.write(content if isinstance(content, bytes) else content.encode())
        os.chmod(target, mode)

    def run(self, script):
        """Runs lines in the shell that stays open; whether each command succeeded, and what they printed."""
        self.shell.stdin.write(f"failed=\n{script}\necho; echo \"--- end $failed\"\n")
        self.shell.stdin.flush()
        if os.environ.get("HOLDFAST_TRACE"):
            print(time.strftime("%X"), f"{self.name}$ {script}", flush=True)
        late = threading.Timer(BLOCK_SECONDS, self.holder.kill)
        late.start()
        printed = []
        for line in self.shell.stdout:
            if line.startswith("--- end "):
                late.cancel()
                return line == "--- end \n", "".join(printed).rstrip("\n")
            printed.append(line)
            if os.environ.get("HOLDFAST_TRACE") and line.strip():
                print(time.strftime("%X"), f"{self.name}: {line}", end="", flush=True)
        late.cancel()
        return False, "".join(printed) + f"\n(ended after {BLOCK_SECONDS} s, or with its shell)"

    def succeed(self, script):
        """Runs lines that must succeed."""
        well, printed = self.run(script)
        if not well:
            raise AssertionError(f"{self.name}$ {script}\n{printed}")
        return printed

    def end(self):
        """Ends everything on the machine."""
        self.holder.kill()
        self.shell.stdin.close()
        self.shell.wait()
        self.holder.wait()
        shutil.rmtree(self.layer, ignore_errors=True)
