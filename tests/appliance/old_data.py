"""Volumes that return from disk snapshots, and other things that look sound."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

from members import Cluster, Member, children, holdfast, start, stop, wait_for, wipe


def copy(*members: Member) -> None:
    stop(*members)
    for member in members:
        shutil.copytree(member.volume, f"old-{member.name}", ignore=shutil.ignore_patterns("*.sock"))


def set_back(*members: Member) -> None:
    wipe(*members)
    for member in members:
        shutil.move(f"old-{member.name}", member.volume)


def all_ready(*members: Member) -> None:
    wait_for("them to be ready", lambda: all(member.is_ready() for member in members))


def copied(size: int) -> tuple[Cluster, list[Member], set[str]]:
    """Each volume has a copy, which lacks keys that the vault has."""
    cluster = Cluster(size)
    members = cluster.begin()
    cluster.stored()
    copy(*members)
    start(*members)
    cluster.heals(set())
    return cluster, members, cluster.stored()


def old_volumes() -> None:
    cluster, members, keys = copied(3)
    set_back(*members)
    start(*members)
    cluster.heals(keys)


def old_volumes_and_a_late_store() -> None:
    cluster, members, keys = copied(3)
    with cluster.writing:
        set_back(*members)
        with cluster.store_away():
            start(*members)
            all_ready(*members)
        wait_for("the keys", lambda: keys <= members[0].keys())
    cluster.heals(keys)


def old_volumes_that_compact_without_the_store() -> None:
    cluster, (only,), keys = copied(1)
    with cluster.writing:
        end = cluster.writes[-1][1]
        set_back(only)
        with cluster.store_away():
            only.start()
            all_ready(only)
            while int(only.call("kv/put", key=b"apart")["header"]["revision"]) < end + 5:
                pass
            assert only.call("kv/compaction", revision=end + 3)
        only.says("another history")
        only.must("member", "recover", "--restore")
        assert keys <= only.keys() and "apart" not in only.keys()


def old_volume_and_a_damaged_commit() -> None:
    cluster, (only,), keys = copied(1)
    only.retries("backup")
    set_back(only)
    commit = max(cluster.vault.glob("c/*/commit/*/*"), key=lambda path: path.stat().st_mtime)
    sound = commit.read_bytes()
    commit.write_bytes(sound[:-20] + bytes(20))
    only.start()
    only.says("waits for the vault")
    only.refuses("only when its member serves", "backup")
    commit.write_bytes(sound)
    cluster.heals(keys)


def damaged_commits_that_hide_a_write() -> None:
    cluster = Cluster(1)
    (only,) = cluster.members
    only.start()
    wait_for("the check", only.is_checked)
    copy(only)
    earlier = set(cluster.vault.glob("c/*/commit/*/*"))
    only.start()
    wait_for("a write", lambda: only.call("kv/put", key=b"stored"))
    only.retries("backup")
    set_back(only)
    later = {path: path.read_bytes() for path in set(cluster.vault.glob("c/*/commit/*/*")) - earlier}
    for path, content in later.items():
        path.write_bytes(content[:-20] + bytes(20))
    only.start()
    wait_for("the gap", lambda: "the chain has a gap" in only.log.read_text())
    assert not only.is_checked()
    for path, content in later.items():
        path.write_bytes(content)
    wait_for("the key", lambda: "stored" in only.keys())


def damage_end_of_log(does_compact: bool, is_lost: bool = False) -> tuple[Member, dict[Path, bytes]]:
    """The member serves without the key `stored`. Returns the objects that had it."""
    cluster = Cluster(1)
    (only,) = cluster.members
    only.start()
    wait_for("a write", lambda: only.call("kv/put", key=b"first"))
    only.retries("backup")
    wait_for("a write", lambda: only.call("kv/put", key=b"logged"))
    only.retries("get", "logged")
    copy(only)
    earlier = set(cluster.vault.glob("c/*/log/**/*"))
    only.start()
    wait_for("the log", lambda: only.log.read_text().count("Took over") > 1)
    wait_for("a write", lambda: only.call("kv/put", key=b"stored"))
    only.retries("get", "stored")
    # After an orderly stop, the agent's status names the last object.
    stop(only, how=signal.SIGTERM if is_lost else signal.SIGKILL)
    set_back(only)
    paths = set(cluster.vault.glob("c/*/log/**/*")) - earlier
    later = {path: path.read_bytes() for path in paths if path.is_file()}
    for path, content in later.items():
        if is_lost:
            path.unlink()
        else:
            path.write_bytes(content[:-20] + bytes(20))
    with cluster.store_away():
        only.start()
        all_ready(only)
        if does_compact:
            written = [only.call("kv/put", key=b"apart") for _ in range(5)]
            assert only.call("kv/compaction", revision=written[-1]["header"]["revision"])
    wait_for("the refusal", lambda: "yet to compare its start" in only.command("backup").stderr)
    outside = Path("outside.yaml")
    outside.write_text(json.dumps(json.loads(only.config.read_text()) | {"stateDirectory": "outside"}))
    assert "Only the agent of a member" in holdfast("backup", "--config", outside).stderr
    assert "may be old" in only.must("member", "status")
    assert not only.is_checked() and only.log.read_text().count("Took over") == 2
    return only, later


def damaged_log_that_hides_a_write() -> None:
    only, later = damage_end_of_log(does_compact=True)
    for path, content in later.items():
        path.write_bytes(content)
    only.says("another history")


def take_over_beside_a_lost_log() -> None:
    only, _ = damage_end_of_log(does_compact=False, is_lost=True)
    wait_for("the alarm", lambda: "cannot take over the revision log" in only.command("status").stdout)
    before = only.call("auth/user/add", name="later", password="later")["header"]["cluster_id"]
    assert "history differs" in only.command("backup", "--take-over").stdout
    wait_for("the check", only.is_checked)
    assert only.call("kv/put", key=b"later")["header"]["cluster_id"] == before
    only.retries("get", "later")


def take_over_that_fails() -> None:
    only, _ = damage_end_of_log(does_compact=False, is_lost=True)
    commits = max(only.cluster.vault.glob("c/*/commit/*"))
    subprocess.run(["mount", "--bind", "-o", "ro", commits, commits], check=True)
    only.refuses("ead-only", "backup", "--take-over")
    subprocess.run(["umount", "--lazy", commits], check=True)
    only.refuses("yet to compare its start", "backup")
    assert not only.is_checked() and only.log.read_text().count("Took over") == 2


def killed_after_a_take_over() -> None:
    """The vault has the new timeline, but the member has not heard of it."""
    only, _ = damage_end_of_log(does_compact=True, is_lost=True)
    (only.volume / "agent/take-over").mkdir()
    assert "history differs" in only.command("backup", "--take-over").stdout
    assert only.call("kv/put", key=b"later")
    stop(only)
    only.start()
    wait_for("the check", only.is_checked)
    assert {"apart", "later"} <= only.keys()
    only.retries("get", "later")


def backup_beside_a_stopped_member() -> None:
    cluster = Cluster(3)
    gone, *_ = cluster.begin()
    cluster.sections = {"etcd": {"endpoints": [f"http://{one.host}:2379" for one in cluster.members]}}
    stop(gone)
    gone.start()
    all_ready(gone)
    gone.retries("member", "leave")
    gone.says("has left")
    assert "taken from" in gone.must("backup")


def damaged_snapshot_stops_no_member() -> None:
    """Its start has less than the vault, as if the last write had been only in its WAL."""
    cluster = Cluster(1)
    cluster.sections = {"revisionLog": None}
    (only,) = cluster.members
    only.start()
    wait_for("a write", lambda: only.call("kv/put", key=b"first"))
    only.retries("backup")
    copy(only)
    only.start()
    earlier = set(cluster.vault.glob("c/*/seg/**/*"))
    wait_for("a write", lambda: only.call("kv/put", key=b"last"))
    only.retries("backup")
    set_back(only)
    paths = set(cluster.vault.glob("c/*/seg/**/*")) - earlier
    later = {path: path.read_bytes() for path in paths if path.is_file()}
    for path, content in later.items():
        path.write_bytes(bytes(len(content)))
    with cluster.store_away():
        only.start()
        all_ready(only)
        assert only.call("kv/put", key=b"apart")
    wait_for("the doubt", lambda: "revision 3 cannot be read" in only.log.read_text())
    assert only.is_ready() and not only.is_checked()
    for path, content in later.items():
        path.write_bytes(content)
    only.says("another history")


def old_volume_after_the_log_was_switched_off() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()
    # The log needs an object before its last, or nothing shows that the snapshot is later.
    wait_for("some objects of the log", lambda: sum(path.is_file() for path in cluster.vault.glob("c/*/log/**/*")) > 2)
    cluster.stored()
    with cluster.writing:
        cluster.sections = {"revisionLog": None}
        copy(only)
        only.start()
        wait_for("a write", lambda: only.call("kv/put", key=b"stored"))
        only.retries("backup")
        # The snapshot is later, so this damage hides nothing.
        last = max(path for path in cluster.vault.glob("c/*/log/**/*") if path.is_file())
        stop(only)
        last.write_bytes(last.read_bytes()[:-20] + bytes(20))
        only.start()
        wait_for("the check", only.is_checked)
        set_back(only)
        with cluster.store_away():
            only.start()
            all_ready(only)
            for _ in range(15):
                assert only.call("kv/put", key=b"apart")
        only.says("another history")


def unreadable_record_vouches_for_no_start() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()
    only.retries("backup")
    record = only.files.with_name("holdfast-run.json")
    sound = record.read_bytes()
    record.write_bytes(sound[:20])
    only.refuses("has yet to compare its start", "backup")
    record.write_bytes(sound)
    only.retries("backup")


def old_majority_beside_a_sound_member() -> None:
    cluster, (sound, *old), keys = copied(3)
    with cluster.writing:
        stop(sound)
        set_back(*old)
        with cluster.store_away():
            start(*old)
            all_ready(*old)
            wait_for("a write", lambda: old[0].call("kv/put", key=b"apart"))
            sound.start()
            sound.says("to compare its data with the vault")

        def is_asking() -> bool:
            # If one of the old members stops first, the other one cannot compare its data.
            if "If none comes" in sound.state():
                sound.command("member", "recover")
            return "another history" in sound.state()

        wait_for("the question", is_asking)
        assert not sound.is_ready()
        sound.must("member", "recover", "--survivor")
        all_ready(sound, *old)
        assert all(keys <= member.keys() and "apart" not in member.keys() for member in old)


def old_member_that_prevents_an_election() -> None:
    """It has the later term, so the sound member can neither lead it nor follow it."""
    cluster, (sound, *old), keys = copied(3)

    def term(member: Member) -> int:
        terms: list[int] = []

        def read() -> bool:
            terms.append(int((member.call("maintenance/status") or {}).get("raftTerm", 0)))
            return terms[-1] > 0

        wait_for("its term", read)
        return terms[-1]

    with cluster.writing:
        last = term(sound)
        stop(sound)
        set_back(*old)
        with cluster.store_away():
            start(*old)
            all_ready(*old)
            while term(old[0]) <= last + 1:
                stop(*old)
                start(*old)
                all_ready(*old)
            wait_for("a write", lambda: old[0].call("kv/put", key=b"apart"))
            wipe(old[1])
        start(sound, old[1])
        # Depending on who stops first, the members get to their question with or without a person.
        wait_for("advice or a question", lambda: any(words in sound.state() for words in ("If none comes", "another history")))
        if "another history" not in sound.state():
            sound.refuses("member status", "member", "recover")
        sound.says("another history")
        sound.must("member", "recover", "--survivor")
        all_ready(sound, *old)
        assert all(keys <= member.keys() and "apart" not in member.keys() for member in old)


def restart_beside_a_spool() -> None:
    """No volume is old. The vault gets later writes than the starts had, which are compacted."""
    cluster = Cluster(3)
    members, before = cluster.begin(), cluster.id()
    cluster.stored()

    def writers() -> list[Member]:
        states = {member: member.volume / "agent/agent.json" for member in members}
        return [member for member, path in states.items()
                if path.exists() and json.loads(path.read_text()).get("followed", {}).get("epoch")]

    wait_for("the log's writer", writers)
    writer = max(writers(), key=lambda member: member.log.read_text().count("Took over"))
    others = [member for member in members if member is not writer]
    agent = writer.child("\0agent\0")
    with cluster.store_away():
        stop(*others)
        start(*others)
        cluster.heals(set())
        spool, began = writer.volume / "agent/log", len(cluster.writes)
        for _ in range(2):
            known = set(spool.glob("*/*"))
            wait_for("the spool", lambda known=known: set(spool.glob("*/*")) - known)
        os.kill(agent, signal.SIGSTOP)
        cluster.takes_writes()
        wait_for("the compaction", lambda: writer.call("kv/compaction", revision=cluster.writes[-2][1]))
        pids = [children(member.process.pid)[0] for member in members if member.process]
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
    os.kill(agent, signal.SIGCONT)
    writer.retries("get", cluster.writes[began - 1][0])
    for pid in pids:
        os.kill(pid, signal.SIGCONT)
    wait_for("the checks", lambda: all(one.is_checked() for one in members))
    cluster.heals(set())
    assert cluster.id() == before


def former_sole_voter() -> None:
    cluster = Cluster(1)
    (first,) = cluster.begin()
    cluster.stored()
    copy(first)
    others = [Member(cluster, 1), Member(cluster, 2)]
    cluster.members = [first, *others]
    start(first, *others)
    cluster.heals(set())
    keys, before = cluster.stored(), cluster.id()
    stop(*others)
    set_back(first)
    with cluster.store_away():
        first.start()
        first.says("its data has it as the only voter")
        start(*others)
        cluster.heals(keys)
    assert cluster.id() == before


def abandoned_learner() -> None:
    cluster = Cluster(3)
    first, second, _ = cluster.begin()
    learner = {"peerURLs": ["http://127.0.1.99:2380"], "isLearner": True}
    wait_for("the learner", lambda: first.call("cluster/member/add", **learner))
    wipe(second)
    second.start()
    cluster.heals(set())
    assert len(first.call("cluster/member/list")["members"]) == 3


def twin_of_an_idle_cluster() -> None:
    cluster = Cluster(1, installation="shop")
    (only,) = cluster.begin()
    with cluster.writing:
        cluster.stored()
        twin = Cluster(1, cluster.vault, installation="shop")
        (other,) = twin.members
        for attempt in range(1, 3):
            other.start()
            wait_for("the refusal", lambda n=attempt: other.is_ready() or (
                other.log.exists() and other.log.read_text().count("still writes") >= n))
            assert not other.is_ready()
            stop(other)
    assert stop(only, how=signal.SIGTERM) == [0]


OLD_DATA = [old_volumes, old_volumes_and_a_late_store, old_volumes_that_compact_without_the_store,
            old_majority_beside_a_sound_member, former_sole_voter, abandoned_learner,
            twin_of_an_idle_cluster, restart_beside_a_spool, old_volume_and_a_damaged_commit,
            damaged_commits_that_hide_a_write, damaged_log_that_hides_a_write,
            take_over_beside_a_lost_log, unreadable_record_vouches_for_no_start,
            old_volume_after_the_log_was_switched_off, take_over_that_fails,
            killed_after_a_take_over, backup_beside_a_stopped_member, damaged_snapshot_stops_no_member,
            old_member_that_prevents_an_election]
