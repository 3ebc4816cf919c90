#!/usr/bin/env python3
"""Runs the commands of docs/runbooks as they are written: on three nodes with etcd 3.6 or the bundled server behind TLS, in the emergency that
each page is for, once as kubeadm lays a node out and once under systemd.

  tests/runbooks.py [WORD...]     only the emergencies whose names contain a word

HOLDFAST_BIN is the binary (default target/debug/holdfast), HOLDFAST_PEERS the folder with etcd-3.6 and versitygw.
HOLDFAST_TRACE=1 prints each command when it starts.
Blocks that need a whole Kubernetes (kubectl, kubeadm, k3s) do not run. Every other block runs in some emergency, or the
test fails. Needs root, namespaces, and what `make packages` installs; where these are missing it says so and exits with 77.
"""

import concurrent.futures
import dataclasses
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import threading

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE / "runbooks"))

import pages  # noqa: E402
from cluster import CLIENT, PKI, Site, certificates  # noqa: E402
from machines import Machine, Refused  # noqa: E402

PAGES = HERE.parent / "docs/runbooks"
BOTH = ("kubeadm", "systemd")
HEALTHY = f"({CLIENT}; export ETCDCTL_ENDPOINTS=%s; until holdfast ctl endpoint health; do sleep 0.3; done)"
ALL = ",".join(f"https://10.0.0.{n}:2379" for n in (1, 2, 3))
VALUE = f'({CLIENT}; test "$(holdfast ctl get --print-value-only /registry/pods/default/p7)" = value-7)'


class Emergency:
    """One way through a page. Each is a subclass: how it begins, which sections are followed, what must hold in the end."""

    page, kinds, nodes, quota = "", BOTH, 3, None
    sections = ()
    bundled = False  # whether `etcd` is the bundled server
    init = ()  # further arguments of `vault init`

    def begin(self, site):
        """Brings the emergency about."""

    def order(self, blocks):
        """The page's blocks in the order in which they are followed."""
        return [block for section in self.sections for block in blocks if block.section == section]

    def wanted(self, block):
        """Whether an operator with this kind of node follows the block."""
        return True

    def before(self, site, section):
        """What must hold when the operator comes to a section."""

    def end(self, site):
        """What must hold afterwards."""
        site.first.succeed(HEALTHY % ALL)
        site.first.succeed(VALUE)


class Unknown(Emergency):
    page, nodes, kinds, sections = "README.md", 1, ("systemd",), ("If you do not know what is wrong",)

    def end(self, site):
        site.first.succeed(VALUE)


class LostNode(Emergency):
    page = "lost-node.md"

    @property
    def sections(self):
        variant = {"kubeadm": "kubeadm, the machine works and its etcd data is lost", "systemd": "etcd under systemd"}
        return ("Recognise it", "Steps", variant[self.kind], "Know that it worked")

    def begin(self, site):
        site.stop_etcd("cp3")
        site.nodes["cp3"].succeed("rm -r /var/lib/etcd/member")


class LostNodeOfBundled(LostNode):
    bundled, kinds = True, ("systemd",)
    sections = ("Recognise it", "Steps", "The bundled server under systemd", "Know that it worked")

    def begin(self, site):
        site.stop_etcd("cp3")


class LostQuorum(Emergency):
    page, sections = "lost-quorum.md", ("Recognise it", "Steps", "Know that it worked")

    def begin(self, site):
        site.stop_etcd("cp2", "cp3")


class LostQuorumAndBack(LostQuorum):
    """The way back to the old cluster, when cp1 serves alone and when all three are back."""

    sections = ("Recognise it", "Steps", "Go back")

    def wanted(self, block):
        return block.section != "Steps" or block.step <= 5 or self.kind == "kubeadm"


class LostQuorumOfBundled(LostQuorum):
    bundled, kinds = True, ("kubeadm",)


class LostQuorumWithoutVault(LostQuorum):
    kinds = ("systemd",)
    instead = "Without the vault"

    def order(self, blocks):
        """The section takes the place of step 4."""
        recognise = [block for block in blocks if block.section == "Recognise it"]
        steps = [block for block in blocks if block.section == "Steps"]
        instead = [block for block in blocks if block.section == self.instead]
        before, after = ([block for block in steps if block.step < 4], [block for block in steps if block.step > 4])
        return recognise + before + instead + after


class LostQuorumWithoutRestore(LostQuorumWithoutVault):
    bundled, instead = True, "Without a restore"


class Migration(Emergency):
    page, sections = "migration.md", ("Before you start", "Steps", "Know that it worked", "Go back")
    starts = 1  # of the bundled server, on each node

    def order(self, blocks):
        """What the page shows for cp3 is repeated for the other nodes."""
        for section in self.sections:
            for node in ("cp3", "cp2", "cp1") if section in ("Steps", "Go back") else ("cp3",):
                for block in (block for block in blocks if block.section == section):
                    yield dataclasses.replace(block, machine=block.machine.replace("cp3", node))

    def end(self, site):
        super().end(site)
        for node in site.nodes.values():
            node.succeed(f"test $(grep 'Running: ' /root/etcd.log | grep -c '[.]rs:') = {self.starts}")


class RollingUpgrade(Migration):
    page, kinds, bundled, starts = "rolling-upgrade.md", ("systemd",), True, 3

    def begin(self, site):
        for node in site.nodes.values():
            node.succeed("cp /usr/local/bin/holdfast /root/holdfast.new; umount /usr/local/bin/holdfast\n"
                         "install /root/holdfast.new /usr/local/bin/holdfast; echo holdfast server > /run/etcd.command")


class TotalLoss(Emergency):
    page, sections = "total-loss.md", ("Recognise it", "Steps", "Know that it worked", "Go back", "k3s")

    def begin(self, site):
        site.stop_etcd(*site.nodes)
        for node in site.nodes.values():
            node.succeed("rm -r /var/lib/etcd/member")
        site.first.succeed("cp /etc/holdfast/encryption.yaml /root/keys.yaml; cp /etc/holdfast/agent.env /root")

    def before(self, site, section):
        if section == "Go back":
            super().end(site)

    def end(self, site):
        site.first.succeed("(set -e; holdfast utl snapshot restore /root/snapshot.db --data-dir /root/exported; "
                           "grep -q value-7 /root/exported/member/snap/db)")


class NoSpace(Emergency):
    page, quota = "nospace.md", 24 << 20
    sections = ("Recognise it", "Steps", "Know that it worked")

    def begin(self, site):
        site.first.run(f"({CLIENT}; head -c 1000000 /dev/zero | tr '\\0' x > /root/value; while holdfast ctl put "
                       "/registry/events/default/big < /root/value; do :; done)")
        site.first.succeed(f"({CLIENT}; until holdfast ctl alarm list | grep NOSPACE; do sleep 0.2; done)")

    def end(self, site):
        super().end(site)
        site.first.succeed(f"(set -e; {CLIENT}; holdfast ctl put after the-alarm; "
                           'alarms=$(holdfast ctl alarm list); test -z "$alarms")')


class ExpiredCertificates(Emergency):
    page, kinds = "expired-certificates.md", ("systemd",)
    sections = ("Recognise it", "etcd under systemd", "Know that it worked", "The authority has expired")

    def begin(self, site):
        certificates(site.folder, expired=True)
        for node in site.nodes.values():
            site.install_certificates(node)
        for node in site.nodes.values():
            node.succeed("systemctl restart etcd")

    def end(self, site):
        site.first.succeed(f"openssl verify -CAfile {PKI}/ca.crt {PKI}/server.crt")
        super().end(site)


class LostKeys(Emergency):
    page, nodes, kinds = "lost-keys.md", 1, ("systemd",)
    sections = ("Recognise it", "A copy of the file", "Know that it worked", "The API server's keys")

    def begin(self, site):
        site.first.succeed("mv /etc/holdfast/encryption.yaml /root/keys.yaml; systemctl start holdfast-agent")

    def end(self, site):
        site.first.succeed(VALUE)


class LostKeysAndRecoveryKey(LostKeys):
    init = ("--recovery",)
    sections = ("Recognise it", "The recovery key on paper", "Know that it worked")

    def begin(self, site):
        site.first.put("/root/recovery.key", re.search(r"HFKEY-\S+", self.said)[0])
        site.first.succeed("rm /etc/holdfast/encryption.yaml")


class LostKeysForGood(LostKeys):
    sections = ("Recognise it", "No key at all, and the cluster runs", "Know that it worked")

    def begin(self, site):
        site.first.succeed("rm /etc/holdfast/encryption.yaml; systemctl start holdfast-agent")


def follow(emergency, kind, blocks, programs, done):
    """Plays one emergency; what went wrong, or None."""
    emergency.kind = kind
    if emergency.bundled:
        programs = {**programs, "etcd": programs["holdfast"]}
    with tempfile.TemporaryDirectory() as folder:
        site = Site(pathlib.Path(folder), kind, programs, emergency.nodes, emergency.quota)
        try:
            emergency.said = site.back_up(*emergency.init)
            emergency.begin(site)
            section = None
            for block in emergency.order(blocks):
                if block.kind not in ("", kind) or block.needs_kubernetes or not emergency.wanted(block):
                    continue
                if block.section != section:
                    section = block.section
                    emergency.before(site, section)
                well, printed = site.nodes[block.machine].run(block.script)
                if not well:
                    place = f"docs/runbooks/{block.page}:{block.line}, on {block.machine}"
                    return f"{place}:\n{block.script}\n\n{printed}\n\n{site.logs()}"
                done.add(block)
            emergency.end(site)
        except AssertionError as error:
            return f"{error}\n\n{site.logs()}"
        finally:
            site.end()
    return None


def missing():
    """What this machine lacks to play machines, or None."""
    for program in ("setpriv", "unshare", "nsenter", "ip", "openssl", "pkill"):
        if not shutil.which(program):
            return f"{program} is missing: run `make packages`"
    if os.getuid() != 0:
        return "only root can join machines"
    machines = []
    try:
        machines.append(Machine("hub", {}))
        machines.append(Machine("cp1", {}, machines[0]))
    except (Refused, AssertionError, subprocess.CalledProcessError) as error:
        return f"this machine gives no namespaces, mounts or network devices: {error}"
    finally:
        for machine in reversed(machines):
            machine.end()
    return None


def subclasses(of):
    return [kind for child in of.__subclasses__() for kind in (child, *subclasses(child))]


def main():
    repository = HERE.parent
    peers = pathlib.Path(os.environ.get("HOLDFAST_PEERS") or pathlib.Path(
        os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "holdfast/peers")
    programs = {"holdfast": pathlib.Path(os.environ.get("HOLDFAST_BIN", repository / "target/debug/holdfast")).resolve(),
                "etcd": peers / "etcd-3.6", "versitygw": peers / "versitygw"}
    for file in programs.values():
        if not os.access(file, os.X_OK):
            raise SystemExit(f"runbooks: {file} is missing: run `cargo build` and `make peers`")
    if reason := missing():
        print(f"runbooks: SKIPPED: {reason}", file=sys.stderr)
        raise SystemExit(77)
    # That page needs a bucket with object lock; tests/system/daemon/locks.rs runs it.
    paths = sorted(path for path in PAGES.glob("*.md") if path.name != "stolen-credentials.md")
    blocks = {path.name: pages.read(path.name, path.read_text()) for path in paths}
    done, failures, lock = set(), 0, threading.Lock()
    words = sys.argv[1:]
    plays = [(emergency, kind) for emergency in subclasses(Emergency) for kind in emergency.kinds
             if not words or any(word in f"{emergency.__name__} {kind}" for word in words)]

    def play(emergency, kind):
        nonlocal failures
        wrong = follow(emergency(), kind, blocks[emergency.page], programs, done)
        with lock:
            print(f"runbooks: {emergency.page}, {emergency.__name__}, {kind}: {'FAILED' if wrong else 'ok'}", flush=True)
            if wrong:
                failures += 1
                print(wrong, flush=True)

    # Most of the time is spent waiting for elections.
    with concurrent.futures.ThreadPoolExecutor(max_workers=4) as pool:
        for future in [pool.submit(play, *one) for one in plays]:
            future.result()
    if not words:
        for block in (block for page in blocks.values() for block in page):
            if not block.needs_kubernetes and block not in done:
                failures += 1
                print(f"runbooks: docs/runbooks/{block.page}:{block.line} was not run:\n{block.script}")
    raise SystemExit(1 if failures else 0)


if __name__ == "__main__":
    main()
