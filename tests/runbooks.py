#!/usr/bin/env python3
"""Runs the commands of docs/runbooks as they are written: on three nodes with etcd 3.6 or the bundled server behind TLS, in the emergency that
each page is for, as kubeadm lays a node out or under systemd. It is also the test of `holdfast setup`, `recover` and `undo` under systemd.

  tests/runbooks.py [WORD...]     only the emergencies whose names contain a word

HOLDFAST_BIN is the binary (default target/debug/holdfast), HOLDFAST_PEERS the folder with etcd-3.6 and versitygw.
HOLDFAST_TRACE=1 prints each command when it starts, and its output.
Blocks that need a whole Kubernetes (kubectl, kubeadm, k3s, `holdfast kube`, `recover` on kubeadm) do not run. Every other block runs in some
emergency, or the test fails. Needs root, namespaces, and what `make packages` installs; where these are missing it says so and exits with 77.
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
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE / "runbooks"))

import pages  # noqa: E402
from cluster import CLIENT, ENCRYPTION, PKI, SEED, UNITS, Site, certificates  # noqa: E402
from machines import Machine, Refused  # noqa: E402

PEERS = pathlib.Path(os.environ.get("HOLDFAST_PEERS") or pathlib.Path(
    os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "holdfast/peers")
PAGES = HERE.parent / "docs/runbooks"
BOTH = ("kubeadm", "systemd")
HEALTHY = f"({CLIENT}; export ETCDCTL_ENDPOINTS=%s; until holdfast ctl endpoint health; do sleep 0.3; done)"
ALL = ",".join(f"https://10.0.0.{n}:2379" for n in (1, 2, 3))
VALUE = f'({CLIENT}; test "$(holdfast ctl get --print-value-only /registry/pods/default/p7)" = value-7)'
VOTERS = f"({CLIENT}; test $(holdfast ctl member list | grep -c ', started, .*, false$') = %d)"
HOLDS_VALUE = "holdfast utl snapshot restore %s --data-dir /root/exported; grep -q value-7 /root/exported/member/snap/db"
AT_CP2 = f"{CLIENT}; export ETCDCTL_ENDPOINTS=https://10.0.0.2:2379"
LAST = "/registry/namespaces/last"


def expect(printed, *texts):
    for text in texts:
        assert text in printed, f"{text!r} is not in:\n{printed}"


def falls_short(command):
    """The command, which must exit with 3."""
    return f"{command} && false || test $? = 3"


class Emergency:
    """One way through a page. Each is a subclass: how it begins, which sections are followed, what must hold in the end."""

    page, kinds, nodes, quota = "", BOTH, 3, None
    sections = ()
    bundled = False  # whether `etcd` is the bundled server
    init = ()  # further arguments of `vault init`
    user = "root"  # of etcd's unit
    code = 0  # with which `holdfast recover` exits

    def protect(self, site):
        """Makes the vault."""
        self.said = site.back_up(*self.init, stores_files=self.kind == "kubeadm")

    def begin(self, site):
        """Brings the emergency about."""

    def order(self, blocks):
        """The page's blocks in the order in which they are followed."""
        return [block for section in self.sections for block in blocks if block.section == section]

    def before(self, site, section):
        """What must hold when the operator comes to a section."""

    def after(self, site, block, printed):
        """What must hold when a block has run."""

    def end(self, site):
        """What must hold afterwards."""
        site.first.succeed(HEALTHY % ALL)
        site.first.succeed(VALUE)


class Unknown(Emergency):
    page, nodes, kinds, sections = "README.md", 1, ("systemd",), ("If you do not know what is wrong", "The examples")

    def end(self, site):
        site.first.succeed(VALUE)


class Recovery(Emergency):
    """A page that begins with `holdfast recover`."""

    kinds, user, sections = ("systemd",), "etcd", ("", "Know that it worked")
    way = ""  # what the first plan must say
    lost = ""  # the names that the operator types
    recovered = ("cp1", "cp2", "cp3")
    last = False  # whether LAST must be there in the end

    def refuse(self, site, flags, reason):
        said = site.first.succeed(f"command holdfast recover --yes {flags} < /dev/null && false || test $? = 1")
        expect(said, reason)
        return said

    def write_last(self, site, stored):
        """Writes a key after the last snapshot."""
        site.first.succeed(f"({CLIENT}; holdfast ctl put {LAST} there)")
        if stored:
            site.first.succeed(f"until holdfast get {LAST}; do sleep 0.5; done")
        self.last = True

    def before(self, site, section):
        site.bring_keys()
        site.first.succeed(f"export LOST={self.lost}")
        if section == "Know that it worked":
            site.first.succeed(HEALTHY % ALL)
        if section == "Undo":
            Recovery.end(self, site)

    def after(self, site, block, printed):
        if "--dry-run" in block.script:
            expect(printed, "Nothing to do")
            assert printed.count("serves with a quorum") == 3, printed
        elif "holdfast recover" in block.script and "--stop" not in block.script:
            expect(printed, "Join the cluster" if "--join" in block.script else self.way, "backups run", "This node works again")

    def end(self, site):
        super().end(site)
        site.first.succeed(VOTERS % 3)
        if self.last:
            # For Kubernetes data, a new cluster begins above every revision that the old one may have served.
            site.first.succeed(f"({CLIENT}; holdfast ctl get x -w fields | grep -E '^.Revision. : [0-9]{{5}}')")
            site.first.succeed(f"({CLIENT}; holdfast ctl get {LAST} | grep there)")
        for node in (site.nodes[name] for name in self.recovered):
            node.succeed(f"pgrep -u {self.user} -x etcd; pgrep -f 'holdfast agent$'\n"
                         "ls /etc/systemd/system/multi-user.target.wants/{etcd,holdfast-agent}.service")


class TotalLossOfMachines(Recovery):
    page, way, lost = "total-loss.md", "Restore from the vault", "cp2,cp3"

    def protect(self, site):
        for words, reason in (("backups/prod", "write s3://backups/prod"), ("/tmp/vault", "unit does not see")):
            expect(site.first.succeed(f"holdfast setup {words} && false || test $? = 1"), reason)
        site.first.succeed("test ! -e /etc/holdfast/agent.yaml")
        site.set_up()
        site.first.put("/root/notes", "no keys")
        for words, reason in (("--keys notes", "has other keys"), ("--cluster other", "does not name that cluster")):
            expect(site.first.succeed(f"holdfast setup {words} && false || test $? = 1"), reason)

    def begin(self, site):
        self.write_last(site, stored=True)
        for name in list(site.nodes):
            site.new_machine(name)
        site.bring_keys()
        self.refuse(site, "--from s3://backups/prod --keys keys.yaml --credentials agent.env", "--lost cp2,cp3")
        site.first.succeed("test ! -e /etc/default/etcd")


class TotalLossOfData(Recovery):
    """The vault has no files, and the old machines have begun an empty cluster."""

    page, way = "total-loss.md", "an empty cluster that started by itself"

    def begin(self, site):
        site.stop_etcd(*site.nodes)
        for node in site.nodes.values():
            node.succeed("rm -r /var/lib/etcd/member; systemctl start etcd")
        site.first.succeed(HEALTHY % ALL)


class EmptyClusterInTheVault(Recovery):
    """It begins with the same record as the old one. The agent refuses it until somebody insists."""

    page, nodes, sections = "total-loss.md", 1, ()
    FIRST = f"({CLIENT}; printf 'k8s\\0' | holdfast ctl put /registry/ranges/serviceips)"

    def begin_anew(self, site):
        site.stop_etcd("cp1")
        site.first.succeed(f"rm -r /var/lib/etcd/member; systemctl start etcd; {HEALTHY % 'https://10.0.0.1:2379'}; {self.FIRST}")

    def protect(self, site):
        self.begin_anew(site)
        site.first.succeed(f"(set -e; {CLIENT}; {SEED}; {SEED.replace('pods', 'secrets')})")
        super().protect(site)

    def begin(self, site):
        self.begin_anew(site)
        refused = "holdfast backup && false || test $? = 1"
        expect(site.first.succeed(refused), "has begun anew")
        site.first.succeed(f"({CLIENT}; for n in 1 2 3; do holdfast ctl put /registry/namespaces/n$n new; done)")
        expect(site.first.succeed(refused), "only its first records")
        # It passes the old one's revision and size.
        site.first.succeed(f"({CLIENT}; for n in $(seq 15); do seq 999 | holdfast ctl put /registry/clusterroles/r$n; done)")
        expect(site.first.succeed("holdfast recover --dry-run"), "an empty cluster that started by itself")
        site.first.succeed("holdfast backup --take-over")

    def end(self, site):
        expect(site.first.succeed("holdfast recover --yes"), "newest state is an empty cluster", "Restore from the vault")
        site.first.succeed(VALUE)
        site.first.succeed("systemctl stop holdfast-agent")
        expect(site.first.succeed(falls_short("holdfast recover")), "Nothing to do", "agent does not run")


class SurvivorElsewhere(Recovery):
    """cp2 runs without a quorum and tells the vault's revision, but only its files show where its log ends."""

    page, sections = "lost-quorum.md", ()

    def end(self, site):
        site.first.succeed("holdfast backup")
        site.stop_etcd("cp1", "cp3")
        site.first.succeed("rm -r /var/lib/etcd/member")
        expect(self.refuse(site, "--lost cp3", "cp2 runs without a quorum, and its files may have writes"), "recover there")
        expect(site.nodes["cp2"].succeed("holdfast recover --yes --lost cp1,cp3"), "Continue from this node's data")
        site.nodes["cp2"].succeed(VALUE)


class BackInTimeAndUndo(Recovery):
    page, way, lost, bundled = "total-loss.md", "a moment was chosen", "cp2,cp3", True
    sections = ("Go back in time", "Undo")
    SHOP = "/registry/namespaces/shop"

    def begin(self, site):
        site.first.succeed(f"(set -e; {CLIENT}; holdfast ctl put {self.SHOP} open; holdfast ctl del {self.SHOP}; "
                           f"holdfast ctl put {LAST} there; holdfast backup)")
        self.refuse(site, f"--before-delete {self.SHOP} --lost cp2,cp3", "still runs on cp2, cp3")

    def before(self, site, section):
        super().before(site, section)
        if section == "Undo":
            assert self.values(site) == ["open"], self.values(site)

    def values(self, site):
        return site.first.succeed(f"({CLIENT}; holdfast ctl get --prefix --print-value-only /registry/namespaces/)").split()

    def end(self, site):
        Emergency.end(self, site)
        assert self.values(site) == ["there"], self.values(site)


class TotalLossOfK3s(Recovery):
    """An etcd with the certificates of k3s stands for it."""

    page, nodes, user, code, sections = "total-loss.md", 1, "root", 3, ("",)
    SERVER = "/var/lib/rancher/k3s/server"

    def install(self, node):
        node.succeed(f"rm {UNITS}/etcd.service")
        node.put("/etc/systemd/system/k3s.service", "[Service]\nExecStart=/usr/local/bin/k3s server\n")

    def protect(self, site):
        self.install(site.first)
        site.first.put(f"{self.SERVER}/token", "K10abc::server:the-old-token\n")
        site.first.succeed(f"({CLIENT}; holdfast ctl put /bootstrap/$(printf the-old-token | sha256sum | cut -c 1-12) sealed)")
        site.first.put("/etc/rancher/node/password", "the-old-password\n")
        site.first.put("/etc/rancher/k3s/config.yaml", "server: https://10.0.0.2:6443\n")
        for ours, its in (("ca.crt", "server-ca.crt"), ("peer.crt", "client.crt"), ("peer.key", "client.key")):
            site.first.succeed(f"install -D -m 600 {PKI}/{ours} {self.SERVER}/tls/etcd/{its}")
        site.set_up()
        site.first.succeed("holdfast setup")  # it can be repeated

    def begin(self, site):
        for name in ("cp1", "cp2"):
            self.install(site.new_machine(name))
        # The installer has started k3s.
        site.nodes["cp2"].put(f"{self.SERVER}/token", "K10def::server:a-new-token\n")

    def order(self, blocks):
        return [block for block in super().order(blocks) if block.machine != "cp3"]

    def after(self, site, block, printed):
        node = site.nodes[block.machine]
        node.succeed(f"grep :the-old-token {self.SERVER}/token")
        if "--join" in block.script:
            expect(printed, "server/cred", "systemctl start k3s", "must be the same as on cp1")
            node.succeed("grep 'server: .https://cp1:6443' /etc/rancher/k3s/config.yaml.d/*")
            return
        expect(printed, " --server= ", "k3s server --cluster-reset ")
        node.succeed(HOLDS_VALUE % re.search(r"--cluster-reset-restore-path=(\S+)", printed)[1])

    def end(self, site):
        site.first.succeed(f"holdfast undo; test ! -e {self.SERVER}/token")
        site.first.put(f"{self.SERVER}/token", "K10def::server:a-new-token\n")
        site.first.put("/etc/rancher/node/password", "a-new-password\n")
        site.first.succeed("holdfast recover --yes --from s3://backups/prod --keys keys.yaml --credentials agent.env || test $? = 3\n"
                           "grep the-old-password /etc/rancher/node/password")


class LostQuorumAndUndo(Recovery):
    """The survivor has a write that the vault lacks. The settings are flags, beside which a variable is fatal."""

    page, way, lost = "lost-quorum.md", "Continue from this node's data", "cp2,cp3"
    sections = ("", "Know that it worked", "Undo")

    def begin(self, site):
        for node in site.nodes.values():
            pairs = (line.removeprefix("ETCD_").split("=", 1) for line in node.succeed("cat /etc/default/etcd").split())
            flags = " ".join(f"--{name.lower().replace('_', '-')}={value}" for name, value in pairs)
            node.put("/etc/systemd/system/etcd.service.d/flags.conf",
                     f"[Service]\nExecStart=\nExecStart=/usr/local/bin/etcd {flags} --initial-cluster-state=new\n")
            node.succeed("rm /etc/default/etcd; systemctl daemon-reload")
        self.write_last(site, stored=False)
        site.stop_etcd("cp2", "cp3")

    def end(self, site):
        Emergency.end(self, site)
        site.first.succeed(f"({CLIENT}; holdfast ctl get {LAST} | grep there)")


class LostQuorumAndLog(Recovery):
    """The survivor's database has a write that the vault lacks, and its write-ahead log is damaged."""

    page, way, lost = "lost-quorum.md", "is damaged (cannot read the WAL", "cp2,cp3"

    def begin(self, site):
        self.write_last(site, stored=False)
        site.first.succeed("systemctl stop etcd; for f in /var/lib/etcd/member/wal/*.wal; do echo damaged > $f; done")
        site.stop_etcd("cp2", "cp3")


class CorruptSurvivor(Recovery):
    """etcd serves a wrong value, which the vault and the WAL have right."""

    page, nodes, sections = "lost-quorum.md", 2, ()

    def end(self, site):
        site.first.succeed("systemctl stop holdfast-agent etcd; sed -i s/value-7/wrong-7/ /var/lib/etcd/member/snap/db; systemctl start etcd")
        site.first.succeed(HEALTHY % "https://10.0.0.1:2379")
        site.first.succeed(VALUE.replace("value-7", "wrong-7"))
        site.stop_etcd("cp2")
        site.first.succeed("holdfast recover --stop --yes")
        expect(site.first.succeed("holdfast recover --yes --lost cp2"), "records have wrong bytes: 1", "Continue from this node's data")
        site.first.succeed(VALUE)
        # The old data is of another cluster now.
        site.first.succeed(falls_short("holdfast undo --yes"))
        site.first.succeed("systemctl stop holdfast-agent; until pgrep -x etcd; do sleep 0.1; done; holdfast recover --stop --yes")
        self.refuse(site, "--lost cp2", "Choose: --survivor")
        site.first.succeed("holdfast recover --yes --lost cp2 --survivor")
        site.first.succeed(VALUE)


class TwoSurvivorsOfFive(Recovery):
    """Both run. cp1 serves a wrong value, and etcd has marked cp2 as corrupt."""

    page, nodes, sections = "lost-quorum.md", 5, ()
    ALARM = f"""({CLIENT}; id=$(holdfast ctl endpoint status -w fields | awk '/MemberID/ {{ print $3 }}')
        curl -fsS --noproxy '*' --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY $ETCDCTL_ENDPOINTS/v3/maintenance/alarm \\
            -d '{{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": "'$id'"}}')"""

    def end(self, site):
        second, lost, marked = site.nodes["cp2"], "--lost cp3,cp4,cp5", "has marked this node's data CORRUPT"
        site.first.succeed("systemctl stop holdfast-agent etcd; sed -i s/value-7/wrong-7/ /var/lib/etcd/member/snap/db; systemctl start etcd")
        site.first.succeed(HEALTHY % "https://10.0.0.1:2379,https://10.0.0.2:2379")
        second.succeed(self.ALARM)
        site.stop_etcd("cp3", "cp4", "cp5")
        expect(second.succeed(f"holdfast recover --dry-run {lost} && false || test $? = 1"), marked, "cp1 runs without a quorum")
        expect(second.succeed(f"holdfast recover --dry-run {lost} --survivor"), marked, "this node's log ends at term")
        assert "--survivor" not in self.refuse(site, lost, "cp2 runs without a quorum")
        second.succeed("holdfast recover --stop --yes")
        site.first.succeed(f"holdfast recover --yes {lost},cp2")
        site.first.succeed(VALUE)


class DoesNotStart(Recovery):
    """The only member has lost both meta pages."""

    page, nodes, sections = "etcd-does-not-start.md", 1, ("",)
    DAMAGE = "systemctl stop holdfast-agent etcd; dd if=/dev/zero of=/var/lib/etcd/member/snap/db bs=4096 count=2 conv=notrunc"

    def begin(self, site):
        site.first.succeed(f"systemctl stop holdfast-agent; ({CLIENT}; holdfast ctl snapshot save night.db)")
        self.write_last(site, stored=False)
        site.first.succeed(self.DAMAGE)
        expect(self.refuse(site, "--file night.db", "--survivor"), "--revision", "holdfast salvage")
        expect(site.first.succeed("holdfast recover --dry-run"), "neither meta page", "Continue from this node's data")

    def after(self, site, block, printed):
        if "salvage" in block.script:
            expect(printed, "EXACT", "Restore from the file", "This node works again")

    def end(self, site):
        site.first.succeed(VALUE)
        site.first.succeed(f"({CLIENT}; holdfast ctl get {LAST} | grep there)")


class StartsOnDamage(Recovery):
    """etcd starts on these files, but serves a wrong value, or skips writes because its WAL is behind."""

    page, nodes, sections = "etcd-does-not-start.md", 1, ()

    def end(self, site):
        node, healthy = site.first, HEALTHY % "https://10.0.0.1:2379"
        node.succeed("systemctl stop holdfast-agent etcd; sed -i s/value-7/wrong-7/ /var/lib/etcd/member/snap/db")
        node.succeed(f"cp -a /var/lib/etcd/member/wal older; systemctl start etcd; {healthy}")
        self.refuse(site, "", "differs from the vault's in 1 record")
        self.write_last(site, stored=False)
        node.succeed("systemctl stop etcd; rm -r /var/lib/etcd/member/wal; mv older /var/lib/etcd/member/wal")
        expect(node.succeed("holdfast recover --yes"), "is damaged", "This node works again")
        node.succeed(VALUE)
        node.succeed(f"({CLIENT}; holdfast ctl get {LAST} | grep there; holdfast ctl put after 1)")


class BackTooFar(Recovery):
    """Every key was written again, so the old members share no record with the restored one."""

    page, nodes, sections = "total-loss.md", 2, ()

    def write(self, site, value):
        said = site.first.succeed(f"({CLIENT}; for k in a b c; do printf 'k8s\\0{value}' | holdfast ctl put /events/$k; done; "
                                  "holdfast backup)")
        return re.search(r"(?m)^snapshot (\d+)", said)[1]

    def end(self, site):
        site.first.succeed(f"({CLIENT}; holdfast ctl del --prefix /; holdfast ctl put x y; holdfast ctl del x; holdfast ctl compaction 7 --physical)")
        early, late = self.write(site, "early"), self.write(site, "late")
        site.nodes["cp2"].succeed("holdfast recover --stop --yes")
        site.first.succeed(f"holdfast recover --yes --snapshot {early} --lost cp2")
        site.nodes["cp2"].succeed("holdfast recover --yes --join cp1")
        self.refuse(site, f"--snapshot {late}", "still runs on cp2")


class OldMembersReturn(Recovery):
    """Only the snapshots of the cluster before the recovery know them."""

    page, sections = "total-loss.md", ()

    def end(self, site):
        site.stop_etcd(*site.nodes)
        site.first.succeed("rm -r /var/lib/etcd/member; holdfast recover --yes --lost cp2,cp3")
        for name in ("cp2", "cp3"):
            site.nodes[name].succeed("systemctl start etcd")
        site.first.succeed(HEALTHY % "https://10.0.0.2:2379,https://10.0.0.3:2379")
        self.refuse(site, "", "serve different clusters")
        expect(site.nodes["cp2"].succeed(falls_short("holdfast recover --dry-run --join cp1")),
               "only this node has", "NOT FINISHED: cp3 still serves another")
        site.stop_etcd("cp1")
        self.refuse(site, "", "a cluster that has replaced it")


class MajorityRestoredByEtcdutl(Recovery):
    """The two have their old ids again, and writes at the revisions of one that only cp1 has."""

    page, sections = "lost-node.md", ()

    def begin(self, site):
        self.write_last(site, stored=False)
        site.first.succeed("systemctl stop etcd")
        site.stop_etcd("cp2", "cp3")
        for node in (site.nodes["cp2"], site.nodes["cp3"]):
            node.put("/opt/etcdutl", (PEERS / "etcdutl-3.6").read_bytes(), 0o755)
            node.succeed("""holdfast vault export --to s.db; mv /var/lib/etcd/member old; (. /etc/default/etcd
                /opt/etcdutl snapshot restore s.db --data-dir new --name $ETCD_NAME --initial-cluster $ETCD_INITIAL_CLUSTER \\
                    --initial-advertise-peer-urls $ETCD_INITIAL_ADVERTISE_PEER_URLS)
                chown -R etcd new; mv new/member /var/lib/etcd/; systemctl start etcd""")
        site.first.succeed(HEALTHY % "https://10.0.0.2:2379,https://10.0.0.3:2379")

    def end(self, site):
        self.refuse(site, "", "this node has data of another history")
        site.first.succeed(f"({AT_CP2}; for n in $(seq 30); do holdfast ctl put /later $n; done)")
        self.refuse(site, "", "this node has data of another history")
        self.refuse(site, "--survivor", "still runs on")
        expect(site.first.succeed("holdfast recover --yes --join cp2"), "only this node has", "with equal data")
        site.first.succeed(f"({CLIENT}; test -z \"$(holdfast ctl get {LAST})\")")


class CorruptMemberBehindACompaction(Recovery):
    """Nothing is left to compare it with, until it has started."""

    page, sections = "lost-node.md", ()

    def end(self, site):
        # The vault lacks this key, and the two changes cancel out in the WAL's CRC-32C, but not in HashKV.
        site.first.succeed(f"({CLIENT}; holdfast ctl put /unstored aaaaa-value); systemctl stop etcd")
        site.first.succeed(r"LC_ALL=C sed -i 's/unstored/unstoree/g; s/aaaaa-/\x1f\xf3\x20\xc4a-/g' /var/lib/etcd/member/{snap/db,wal/*.wal}")
        site.first.succeed(HEALTHY % "https://10.0.0.2:2379,https://10.0.0.3:2379")
        site.first.succeed(f"({AT_CP2}; for n in $(seq 30); do holdfast ctl put /later $n; done; holdfast ctl compaction 20 --physical)")
        self.refuse(site, "", "so it is stopped again")
        site.first.succeed("if pgrep -x etcd; then false; fi")
        site.first.succeed(f"({AT_CP2}; for n in $(seq 30); do holdfast ctl put /later $n; done; holdfast ctl compaction 50 --physical)")
        self.refuse(site, "", "this node has data of another history")
        site.first.succeed("holdfast recover --yes --join cp2")
        site.first.succeed(f"({CLIENT}; holdfast ctl get /unstored | grep aaaaa-value)")


class NewerReplica(Recovery):
    """The new machine knows of it only from the stored agent.yaml."""

    page, nodes, sections = "total-loss.md", 1, ()

    def protect(self, site):
        site.back_up(stores_files=True)
        site.first.succeed("sed -i '/^  url: /a\\  replicas: [s3://backups/second]' /etc/holdfast/agent.yaml; holdfast backup")

    def end(self, site):
        vault = "/srv/s3/objects/backups/prod"
        site.hub.succeed(f"cp -a {vault} /srv/earlier")
        self.write_last(site, stored=False)
        site.first.succeed("holdfast backup")
        site.hub.succeed(f"rm -r {vault}; mv /srv/earlier {vault}")
        node = site.new_machine("cp1")
        site.bring_keys()
        keys = "--keys keys.yaml --credentials agent.env"
        self.refuse(site, f"--from s3://backups/prod {keys}", "s3://backups/second has a newer state")
        said = node.succeed(falls_short(f"holdfast recover --yes --from s3://backups/second {keys}"))
        expect(said, "NOT FINISHED: this recovery starts no backups")
        assert "works again" not in said, said
        node.succeed("grep 'NOT FINISHED' /var/lib/holdfast-recover/last-run.log")
        node.succeed(f"({CLIENT}; holdfast ctl get {LAST} | grep there)")
        # As the page says.
        node.succeed("sed -i '/^  replicas: /d; s|backups/prod|backups/second|' /etc/holdfast/agent.yaml")
        expect(node.succeed("holdfast setup --credentials agent.env 2>&1 && false || test $? = 3"),
               "The agent runs", "names the vault's former address")


class LostWrites(Recovery):
    """The only member serves an older image of its disk."""

    page, nodes, sections = "total-loss.md", 1, ()

    def end(self, site):
        node, healthy = site.first, HEALTHY % "https://10.0.0.1:2379"
        node.succeed(f"systemctl stop etcd; cp -a /var/lib/etcd/member image; systemctl start etcd; {healthy}")
        self.write_last(site, stored=False)
        node.succeed("holdfast backup")
        node.succeed(f"systemctl stop etcd; rm -r /var/lib/etcd/member; mv image /var/lib/etcd/member; systemctl start etcd; {healthy}")
        expect(self.refuse(site, "", "WARNING: the cluster serves, but"), "--revision")
        self.refuse(site, "--dry-run", "--accept-partial")
        node.succeed("holdfast recover --survivor")


class PlanOnOneScreen(Recovery):
    """For one member, all up to the question fits on a terminal of 80 by 24."""

    page, nodes, sections = "total-loss.md", 1, ()

    def protect(self, site):
        site.back_up(stores_files=True)

    def end(self, site):
        node = site.new_machine("cp1")
        site.bring_keys()
        recover = "holdfast recover --keys holdfast-recovery.yaml --credentials agent.env"
        said = node.succeed(f"echo n | COLUMNS=80 script -qc '{recover}' /dev/null")
        plan = said.split("Go on? [y/N]")[0].removeprefix("n").strip().splitlines()
        expect(said, "Restore from the vault", "Go on? [y/N]")
        assert sum(max(1, -(-len(line) // 80)) for line in plan) + 2 <= 24, said


class OlderPassword(Recovery):
    page, nodes, sections = "total-loss.md", 1, ()

    def end(self, site):
        change = "echo new | holdfast ctl --user root:old user passwd root --interactive=false"
        said = site.first.succeed(f"""(set -e; {CLIENT}; cd /etc/holdfast
            holdfast ctl user add root:old; holdfast ctl user grant-role root root; holdfast ctl auth enable
            echo old > password; sed -i '/^etcd:/a\\  user: root\\n  passwordFile: password' agent.yaml
            holdfast backup; {change}; echo new > password; holdfast backup)""")
        moment = "--snapshot " + re.search(r"(?m)^snapshot (\d+)", said)[1]
        self.refuse(site, moment, "refuses the agent's password")
        site.first.succeed(f"({CLIENT}; {change})")
        expect(site.first.succeed(f"holdfast recover --yes {moment}"), "in place already", "This node works again")


class FromFile(Recovery):
    """There is no vault. A founder has left, so the cluster's id does not follow from the file's members."""

    page, sections = "total-loss.md", ()
    FILE = "--file night.gz"

    def protect(self, site):
        site.stop_etcd("cp3")
        site.first.succeed(f"""(set -e; {CLIENT}
            until holdfast ctl member remove $(holdfast ctl member list | awk -F, '/cp3/ {{ print $1 }}'); do sleep 0.3; done
            holdfast ctl put /one more; holdfast ctl snapshot save night; gzip night)""")
        self.write_last(site, stored=False)
        site.nodes["cp2"].succeed(f"echo {site.first.succeed('base64 -w 0 night.gz')} | base64 -d > /root/night.gz")

    def end(self, site):
        said = site.first.succeed(f"holdfast recover {self.FILE}")
        expect(said, "Nothing to do", "the file's data is not restored")
        assert "not compared" not in said, said
        back = f"{self.FILE} " + re.search(r"--revision \d+", said)[0]
        self.refuse(site, back, "still runs on cp2")
        site.first.succeed("""(holdfast server --listen-client-urls http://127.0.0.1:3379 --advertise-client-urls http://127.0.0.1:3379 \\
                --listen-peer-urls http://127.0.0.1:3380 2> other.log & trap "kill $!; wait" EXIT; export ETCDCTL_ENDPOINTS=127.0.0.1:3379
            until holdfast ctl put other cluster; do sleep 0.1; done; holdfast ctl snapshot save other.db)""")
        self.refuse(site, "--file other.db", "another cluster than the one in this file. Check --file")
        site.first.succeed("systemctl stop etcd")
        site.stop_etcd("cp2")
        self.refuse(site, self.FILE, "--lost cp2")
        expect(site.first.succeed(f"holdfast recover {self.FILE} --lost cp2 --dry-run"), "Continue from this node's data")
        site.first.succeed("sed -i s/value-7/wrong-7/ /var/lib/etcd/member/snap/db")
        self.refuse(site, f"{self.FILE} --lost cp2", "records have wrong bytes: 1); a salvage gives revision 6 exactly")
        said = site.first.succeed(f"holdfast recover --yes {back} --lost cp2")
        expect(said, "Restore from the file", "This node works again", "run `holdfast setup` afterwards")
        following = re.search(r"(?m)^  (holdfast recover --file /root/night.gz --join \S+)", said)[1]
        expect(site.nodes["cp2"].succeed(f"{following} --yes"), "with equal data", "This node works again")
        site.first.succeed(f"{VALUE}; {VOTERS % 2}; ({CLIENT}; test -z \"$(holdfast ctl get {LAST})\")")
        site.first.succeed("test ! -e /etc/systemd/system/holdfast-agent.service")


class MembersRefuseTheirHashes(Recovery):
    """The node's certificate may read every key, but only root gets a HashKV."""

    page, nodes, sections = "lost-node.md", 2, ()

    def end(self, site):
        site.first.succeed(f"""(set -e; {CLIENT}; holdfast ctl user add root:secret; holdfast ctl user grant-role root root
            holdfast ctl role add all; holdfast ctl role grant-permission all --from-key readwrite ''
            holdfast ctl user add healthcheck-client --no-password; holdfast ctl user grant-role healthcheck-client all
            holdfast ctl auth enable)""")
        warning = "data was not compared with that of cp2"
        expect(site.first.succeed(falls_short("holdfast recover --dry-run")), "Nothing to do", warning)
        site.first.succeed("systemctl stop etcd; rm /etc/holdfast/agent.yaml")
        site.bring_keys()
        vault = "--from s3://backups/prod --keys keys.yaml --credentials agent.env"
        expect(site.first.succeed(falls_short(f"holdfast recover --yes {vault}")), "etcd serves", warning)


class LostNode(Recovery):
    page, bundled, recovered = "lost-node.md", True, ("cp3",)

    def protect(self, site):
        site.back_up(stores_files=True)
        site.nodes["cp3"].succeed("holdfast backup")

    def begin(self, site):
        site.new_machine("cp3")
        site.first.succeed(HEALTHY % "https://10.0.0.1:2379,https://10.0.0.2:2379")


class DivergedMember(Recovery):
    """cp3 serves a wrong value, and etcd has marked it as corrupt."""

    page, sections, recovered = "diverged-member.md", ("",), ("cp3",)

    def begin(self, site):
        third = site.nodes["cp3"]
        third.succeed("systemctl stop etcd; sed -i s/value-7/wrong-7/ /var/lib/etcd/member/snap/db; systemctl start etcd")
        site.first.succeed(HEALTHY % ALL)
        expect(third.succeed("holdfast backup"), "differs from the majority")
        third.succeed(TwoSurvivorsOfFive.ALARM)
        expect(site.first.succeed("holdfast backup"), "CORRUPT, and refuses all writes")
        self.refuse(site, "--join cp2", "etcd refuses writes")

    def end(self, site):
        super().end(site)
        said = site.nodes["cp3"].succeed(f"grep -rq wrong-7 /var/lib/etcd.holdfast-*; ({CLIENT}; holdfast ctl put /after all); holdfast backup")
        assert "ALARM" not in said, said


class ByHand(Emergency):
    """Takes steps by number and sections by name; with a node's name, a step is taken only there."""

    page, kinds, way, voters = "by-hand.md", (), (), 3

    def order(self, blocks):
        for part in self.way:
            part, node = part if isinstance(part, tuple) else (part, None)
            for block in blocks:
                if part != (block.step if block.section == "Steps" else block.section):
                    continue
                if part == 7:
                    script = block.script.replace("cp2", node).replace("10.0.0.2", f"10.0.0.{node[-1]}")
                    yield dataclasses.replace(block, machine=node, script=script)
                elif node in (None, block.machine):
                    yield block

    def end(self, site):
        site.first.succeed(HEALTHY % ",".join(ALL.split(",")[:self.voters]))
        site.first.succeed(VALUE)
        site.first.succeed(VOTERS % self.voters)


class TotalLossByHand(ByHand):
    kinds, way = ("kubeadm",), (1, 3, 4, 5, 6, (7, "cp2"), (7, "cp3"), 8, "k3s")

    def begin(self, site):
        site.stop_etcd(*site.nodes)
        for node in site.nodes.values():
            node.succeed("rm -r /var/lib/etcd/member")
        site.first.succeed(f"rm {ENCRYPTION}")

    def end(self, site):
        super().end(site)
        site.first.succeed(f"grep 'the keys of the API server' {ENCRYPTION}")
        site.first.succeed(HOLDS_VALUE % "/root/snapshot.db")


class LostQuorumByHandAndBack(ByHand):
    kinds, bundled = ("kubeadm",), True
    way = (1, 2, 3, 5, 6, (7, "cp2"), 3, ("Go back", "cp1"), ("Go back", "cp2"))

    def begin(self, site):
        site.stop_etcd("cp2", "cp3")

    def end(self, site):
        for node in site.nodes.values():
            node.succeed("systemctl enable --now kubelet")
        super().end(site)


class LostQuorumWithoutVault(ByHand):
    kinds, user, voters, way = ("systemd",), "etcd", 2, (1, 2, 3, "Without the vault", 6, (7, "cp2"))

    def begin(self, site):
        site.stop_etcd("cp2", "cp3")


class LostQuorumWithoutRestore(LostQuorumWithoutVault):
    bundled, voters, way = True, 1, (1, 3, "Without a restore", 6)


class LostNodeOfBundledByHand(ByHand):
    kinds, bundled = ("systemd",), True
    way = (1, (3, "cp3"), "Replace one member", "The bundled server under systemd")

    def begin(self, site):
        site.stop_etcd("cp3")
        site.first.succeed(HEALTHY % "https://10.0.0.1:2379,https://10.0.0.2:2379")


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
                         "install /root/holdfast.new /usr/local/bin/holdfast; "
                         f"sed -i 's|bin/etcd|bin/holdfast server|' {UNITS}/etcd.service; systemctl daemon-reload")


class NoSpace(Emergency):
    page, quota = "nospace.md", 24 << 20
    sections = ("Steps", "If live data fills the database", "Know that it worked")

    def begin(self, site):
        site.first.run(f"({CLIENT}; head -c 1000000 /dev/zero | tr '\\0' x > /root/value; while holdfast ctl put "
                       "/registry/events/default/big < /root/value; do :; done)")
        site.first.succeed(f"({CLIENT}; until holdfast ctl alarm list | grep NOSPACE; do sleep 0.2; done)")
        if self.kind == "systemd":
            Recovery.refuse(self, site, "", "etcd refuses writes")
            site.first.succeed("systemctl stop etcd")
            site.nodes["cp2"].succeed(f"({CLIENT}; until holdfast ctl get x; do sleep 0.2; done)")
            Recovery.refuse(self, site, "--join cp2", "etcd refuses writes")
            site.first.succeed(f"systemctl start etcd; ({CLIENT}; until holdfast ctl get x; do sleep 0.2; done)")

    def before(self, site, section):
        if section == "Know that it worked":
            if self.kind == "kubeadm":
                site.first.succeed("until pgrep -f quota-backend-bytes=8589934592; do sleep 0.1; done")
            site.first.succeed(HEALTHY % ALL)

    def end(self, site):
        super().end(site)
        site.first.succeed(f"(set -e; {CLIENT}; holdfast ctl put after the-alarm; "
                           'alarms=$(holdfast ctl alarm list); test -z "$alarms")')


class ExpiredCertificates(Emergency):
    page, kinds = "expired-certificates.md", ("systemd",)
    sections = ("Recognise it", "Renew by hand", "Know that it worked", "The CA has expired")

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


def follow(emergency, kind, blocks, programs, done, signed):
    """Plays one emergency; what went wrong, or None."""
    emergency.kind = kind
    if emergency.bundled:
        programs = {**programs, "etcd": programs["holdfast"]}
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(signed, folder, dirs_exist_ok=True)
        site = Site(pathlib.Path(folder), kind, programs, emergency.nodes, emergency.quota, emergency.user)
        try:
            emergency.protect(site)
            emergency.begin(site)
            section = None
            for block in emergency.order(blocks):
                if block.kind not in ("", kind) or block.needs_kubernetes:
                    continue
                if block.section != section:
                    section = block.section
                    emergency.before(site, section)
                # Each page undoes one member of several, and a survivor is backed up without a quorum.
                short = block.script.startswith("holdfast undo") or (block.page, block.step) == ("by-hand.md", 2)
                code = 3 if short else emergency.code
                script = f"{block.script} && false || test $? = {code}" if code else block.script
                well, printed = site.nodes[block.machine].run(script)
                if not well:
                    place = f"docs/runbooks/{block.page}:{block.line}, on {block.machine}"
                    return f"{place}:\n{block.script}\n\n{printed}\n\n{site.logs()}"
                emergency.after(site, block, printed)
                done.add((block.page, block.line))
            emergency.end(site)
        except AssertionError as error:
            return f"{error}\n\n{site.logs()}"
        finally:
            site.end()
    return None


def missing():
    """What this machine lacks to play machines, or None."""
    for program in ("setpriv", "unshare", "nsenter", "ip", "openssl", "pkill", "curl", "hostname"):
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
    programs = {"holdfast": pathlib.Path(os.environ.get("HOLDFAST_BIN", repository / "target/debug/holdfast")).resolve(),
                "etcd": PEERS / "etcd-3.6", "versitygw": PEERS / "versitygw"}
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
    plays = [(emergency, kind) for emergency in subclasses(Emergency) if emergency.page for kind in emergency.kinds
             if not words or any(word in f"{emergency.__name__} {kind}" for word in words)]

    def play(emergency, kind):
        nonlocal failures
        began = time.monotonic()
        wrong = follow(emergency(), kind, blocks[emergency.page], programs, done, signed)
        with lock:
            print(f"runbooks: {emergency.page}, {emergency.__name__}, {kind}: {'FAILED' if wrong else 'ok'}"
                  f" after {time.monotonic() - began:.0f} s", flush=True)
            if wrong:
                failures += 1
                print(wrong, flush=True)

    # Most of the time is spent waiting for elections. The longest plays come first.
    plays.sort(key=lambda one: (one[0].nodes == 1, not issubclass(one[0], Recovery)))
    with tempfile.TemporaryDirectory() as signed, concurrent.futures.ThreadPoolExecutor(max_workers=4) as pool:
        certificates(pathlib.Path(signed), expired=False)
        for future in [pool.submit(play, *one) for one in plays]:
            future.result()
    if not words:
        for block in (block for page in blocks.values() for block in page):
            if not block.needs_kubernetes and (block.page, block.line) not in done:
                failures += 1
                print(f"runbooks: docs/runbooks/{block.page}:{block.line} was not run:\n{block.script}")
    raise SystemExit(1 if failures else 0)


if __name__ == "__main__":
    main()
