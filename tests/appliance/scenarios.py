"""Each function is a scenario. Those in ROWS are the rows of the manual's table."""

import fcntl
import json
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

from members import Cluster, Member, children, holdfast, start, stop, wait_for, wipe


def damage(member: Member) -> None:
    """Overwrites both meta pages. The rest, with the WAL, still gives the exact state."""
    with (member.files / "snap/db").open("r+b") as file:
        file.write(bytes(8192))


def founding() -> None:
    cluster = Cluster(3)
    cluster.kill_at_each_step()
    first = cluster.begin()[0]
    assert len(first.call("cluster/member/list")["members"]) == 3
    assert Cluster.kills or '"restore"' not in cluster.hooks.read_text()


def sound_data() -> None:
    cluster = Cluster(3)
    members, before = cluster.begin(), cluster.id()
    stop(*members)
    cluster.kill_at_each_step()
    with cluster.store_away():
        start(*members)
        cluster.heals(set())
    assert cluster.id() == before
    assert not list(Path().glob("*/etcd/member.before-join-*"))


def one_lost() -> None:
    cluster = Cluster(3)
    (first, second, _), before = cluster.begin(), cluster.id()
    cluster.kill_at_each_step()
    wipe(first)
    first.start()
    cluster.heals(set())
    stop(second)
    damage(second)
    damaged = (second.files / "snap/db").read_bytes()
    with cluster.store_away():
        second.start()
        cluster.heals(set())
    assert cluster.id() == before
    aside = json.loads(second.command("member", "status", "-o", "json").stdout)["moved_aside"]
    assert Path(aside[0], "snap/db").read_bytes() == damaged
    second.must("member", "clean")
    assert not Path(aside[0]).exists() and second.files.exists()


def all_lost() -> None:
    """Also the row in which a member or the store is silent."""
    cluster = Cluster(3)
    first, second, third = cluster.begin()
    keys = cluster.stored()
    wipe(first, second, third)
    cluster.kill_at_each_step()
    start(first, second)
    first.says("an answer from m2")
    cluster.tells_hooks("an answer from m2")
    assert 'holdfast_member_phase{phase="waiting"} 1' in first.page(2381, "/holdfast/metrics")[1]
    assert first.page(2381, "/livez")[0] == 200
    assert first.command("member", "status").returncode == 1
    with cluster.store_away():
        third.start()
        first.says("waits for the vault")
    cluster.heals(keys)
    cluster.tells_hooks('"event":"restore"')
    # A seed that is killed before it writes its record begins again, from its own data.
    assert re.search(r"^Last recovery .* began a new cluster with ",
                     first.command("status").stdout, re.MULTILINE)
    metrics = third.page(2381, "/holdfast/metrics")[1]
    assert re.search(r"^holdfast_member_recovery_timestamp_seconds [1-9]", metrics, re.MULTILINE)
    watch = holdfast("ctl", "--endpoints", f"{first.host}:2379", "watch", "x", "--rev", 5)
    assert "compacted" in watch.stderr, watch
    cluster.stored()
    first.must("drill")


def newer_survivor() -> None:
    cluster = Cluster(3)
    first, second, third = cluster.begin()
    with cluster.store_away():
        cluster.takes_writes()
        keys = third.keys()
        wipe(first, second)
    cluster.kill_at_each_step()
    start(first, second)
    cluster.heals(keys)
    assert Cluster.kills or "m2 began a new cluster with its own data" in third.log.read_text()


def older_survivor() -> None:
    cluster = Cluster(3)
    first, second, third = cluster.begin()
    stop(first)
    cluster.takes_writes()
    keys = cluster.stored()
    wipe(second, third)
    cluster.kill_at_each_step()
    start(first, second, third)
    cluster.heals(keys)
    assert list(first.files.parent.glob("member.holdfast-*/snap/db"))


def damaged_alone() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()

    def get_ahead_of_the_vault() -> set[str]:
        with cluster.store_away():
            assert only.call("kv/put", key=b"large", value=b"large value" * 2000)
            cluster.takes_writes()
            stop(only, how=signal.SIGTERM)
        shutil.rmtree(only.volume / "agent/log")
        return cluster.acknowledged()

    cluster.stored()
    keys = get_ahead_of_the_vault()
    damage(only)
    cluster.kill_at_each_step()
    only.start()
    cluster.heals(keys)
    cluster.stored()
    keys = get_ahead_of_the_vault()
    database = bytearray((only.files / "snap/db").read_bytes())
    for page in range(0, len(database), 4096):
        if b"large value" in database[page:page + 4096]:
            database[page:page + 4096] = bytes(4096)
    (only.files / "snap/db").write_bytes(database)
    shutil.rmtree(only.files / "wal")
    only.start()
    only.says("only in part")
    only.must("member", "recover", "--survivor")
    cluster.heals({max(keys)})


def foreign_vault() -> None:
    production = Cluster(1)
    (original,) = production.begin()
    staging = Cluster(1, production.vault)
    (copy,) = staging.members
    staging.kill_at_each_step()
    copy.start()
    copy.says("the vault belongs to the installation")
    keys = production.stored()
    stop(original, how=signal.SIGTERM)
    copy.must("member", "recover", "--restore")
    assert keys <= copy.keys()
    original.start()
    original.says("the vault belongs to the installation")


def other_history() -> None:
    """A volume is set back, and takes a few writes while the store is away."""
    cluster = Cluster(1)
    (only,) = cluster.members

    def write(*keys: bytes) -> None:
        only.start()
        wait_for("the member", only.is_ready)
        assert all(only.call("kv/put", key=key) for key in keys)
        stop(only, how=signal.SIGTERM)

    write(b"shared")
    shutil.copytree(only.files, "earlier")
    write(b"stored", b"stored too")
    shutil.rmtree(only.files)
    shutil.move("earlier", only.files)
    with cluster.store_away():
        write(b"apart")
    cluster.kill_at_each_step()
    only.start()
    only.says("another history")
    only.must("member", "recover", "--survivor")
    assert only.keys() == {"shared", "apart"}


def wrong_volume() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()
    cluster.stored()
    stop(only, how=signal.SIGTERM)
    keys, database = cluster.acknowledged(), only.files / "snap/db"
    stranger = Cluster(1, installation=f"http://{only.host}:2380")
    (other,) = stranger.begin()
    stop(other, how=signal.SIGTERM)
    shutil.rmtree(only.files)
    shutil.copytree(other.files, only.files)
    only.start()
    only.says("has the volume of the member at")
    stop(only)
    assert database.read_bytes() == (other.files / "snap/db").read_bytes()
    (only.files.parent / "holdfast-run.json").write_text("{ damaged")
    only.start()
    only.says("another history")
    only.must("member", "recover", "--restore")
    cluster.heals(keys)


def declared_lost() -> None:
    cluster = Cluster(3, recovery="ask")
    first, second, third = cluster.begin()
    first.refuses("has a quorum", "member", "recover", "--survivor")
    keys = first.keys()
    stop(second, third)
    first.says("--lost m1,m2")
    first.refuses("m2 gives no answer", "member", "recover", "--lost", "m1")
    first.retries("member", "recover", "--lost", "m1,m2")
    cluster.heals(keys)
    # The two have a quorum, and only the vault can tell them.
    stop(first)
    with cluster.writing:
        with cluster.store_away():
            start(second, third)
            wait_for("the old cluster", lambda: second.is_ready() and third.is_ready())
        wait_for("its end", lambda: "retired" in second.command("member", "status").stdout)
        second.says("an answer from m0")
    first.start()
    cluster.heals(keys)
    keys = cluster.stored()
    wipe(first, second, third)
    start(first, second, third)
    third.says("run.recovery is `ask`")
    third.must("member", "recover")
    cluster.heals(keys)


def last_writes_and_going_back() -> None:
    cluster = Cluster(3)
    cluster.recovery_point = "10m"
    members = cluster.begin()
    early, revision, _ = cluster.writes[3]
    assert stop(*members, how=signal.SIGTERM) == [0, 0, 0]
    keys = cluster.acknowledged()
    wipe(*members)
    cluster.recovery_point = "1s"
    start(*members)
    cluster.heals(keys)
    members[1].refuses("revision", "member", "recover", "--revision", 10**15)
    members[1].must("member", "recover", "--revision", revision)
    cluster.heals({early})
    assert max(keys & members[0].keys()) == early


def idle_member() -> Cluster:
    """A cluster of one member that has a backup, and in which nothing writes."""
    cluster = Cluster(1)
    (only,) = cluster.members
    only.start()
    wait_for("the member", only.is_ready)
    only.retries("backup")
    return cluster


def store(cluster: Cluster, key: str) -> set[Path]:
    """Writes a key and waits until the vault has it. Returns all objects of the revision log."""
    (only,) = cluster.members
    wait_for("the write", lambda: only.call("kv/put", key=key.encode()))
    only.retries("get", key)
    return set(cluster.vault.glob("c/*/log/*/*"))


def time_behind_a_hole() -> None:
    cluster = idle_member()
    (only,) = cluster.members
    early = store(cluster, "early")
    hole = store(cluster, "lost") - early
    store(cluster, "late")
    for path in hole:
        path.unlink()
    # A time is read to the second.
    second = int(time.time()) + 1
    wait_for("the next second", lambda: time.time() > second)
    recover = ["member", "recover", "--time", time.strftime("%FT%TZ", time.gmtime(second))]
    only.refuses("--accept-partial", *recover)
    assert only.keys() == {"early", "lost", "late"}
    done = only.command(*recover, "--accept-partial")
    assert done.returncode == 3 and only.keys() == {"early"}, done


def rolled_back_alone() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()
    stop(only)
    shutil.copytree(only.files, "earlier")
    only.start()
    cluster.heals(set())
    # The agent's end does not reach the server.
    assert only.process
    (server,) = children(only.process.pid)
    cluster.stored()
    os.kill(only.child("\0agent\0"), signal.SIGKILL)
    cluster.tells_hooks("its agent has ended")
    keys = cluster.stored()
    assert children(only.process.pid) == [server]
    stop(only)
    shutil.rmtree(only.files)
    shutil.move("earlier", only.files)
    only.start()
    cluster.heals(keys)


def growing_and_shrinking() -> None:
    cluster = Cluster(1)
    (first,), before = cluster.begin(), cluster.id()
    first.refuses("no other member", "member", "leave")
    added = [Member(cluster, index) for index in range(1, 5)]
    cluster.members = [first, *added]
    start(*added)
    cluster.heals(set())
    # A join does not wait for a voter that is down.
    stop(added[0])
    wipe(added[1])
    added[1].start()
    cluster.heals(set())
    added[0].start()
    cluster.heals(set())
    for member in reversed(added):
        member.retries("member", "leave")
        member.says("has left")
        wait_for("a leader", first.is_ready)
    assert len(first.call("cluster/member/list")["members"]) == 1
    added[0].must("member", "join")
    stop(*added[1:])
    cluster.heals(set())
    assert cluster.id() == before


def killed_after_shrinking() -> None:
    """Nobody writes, and the leader stays. So no other entry follows the removal."""
    cluster = Cluster(2)
    first, second = cluster.members
    start(first, second)
    wait_for("both", lambda: first.is_ready() and second.is_ready())
    second.retries("member", "leave")
    stop(first, second)
    cluster.members = [first]
    first.start()
    wait_for("the last member", first.is_ready)


def rolled_back_follower() -> None:
    cluster = Cluster(3)
    last, before = cluster.begin()[-1], cluster.id()
    stop(last)
    shutil.copytree(last.files, "earlier")
    # The mark of an interrupted `member leave` must not keep it from joining later.
    record = last.files.parent / "holdfast-run.json"
    record.write_text(json.dumps(json.loads(record.read_text()) | {"hasLeft": True}))
    last.start()
    cluster.heals(set())
    stop(last)
    shutil.rmtree(last.files)
    shutil.move("earlier", last.files)
    last.start()
    cluster.heals(set())
    assert cluster.id() == before


def same_installation() -> None:
    cluster = Cluster(1, installation="shop")
    (only,) = cluster.begin()
    twin = Cluster(2, cluster.vault, installation="shop")
    del twin.members[0]
    twin.members[0].start()
    twin.members[0].says("do not name each other")
    stop(only, *twin.members)
    (only.volume / "agent/agent.json").write_text("")
    only.start()
    cluster.heals(set())
    cluster.tells_hooks("its agent has ended")
    cluster.stored()


def same_revision() -> None:
    """Users change without a revision. The vault, a survivor and a stop each keep them."""
    cluster = Cluster(3)
    first, second, third = cluster.begin()

    def returns_with(user: str) -> None:
        start(first, second, third)
        wait_for("all", lambda: all(member.is_checked() for member in cluster.members))
        wait_for(user, lambda: second.call("auth/user/get", name=user))

    def add(user: str) -> None:
        wait_for(user, lambda: second.call("auth/user/add", name=user, password=user)
                 or second.call("auth/user/get", name=user))

    with cluster.writing:
        first.keys()
        stop(first, how=signal.SIGTERM)
        add("stored")
        second.retries("backup")
        wipe(second, third)
        returns_with("stored")
        with cluster.store_away():
            add("survived")
            add("whose entry records that commit")
            wipe(first, third)
            stop(second)
        returns_with("survived")
        add("last")
        assert stop(first, second, third, how=signal.SIGTERM) == [0, 0, 0]
        wipe(first, second, third)
        returns_with("last")


def damaged_vault() -> None:
    cluster = Cluster(3)
    first, second, third = cluster.begin()
    first.retries("backup")
    keys = third.keys()
    wait_for("a later entry", lambda: third.call("kv/put", key=b"later"))
    wipe(first, second)
    stop(third)
    for segment in cluster.vault.glob("c/*/seg/*"):
        with segment.open("r+b") as file:
            file.seek(300)  # in the first frame
            file.write(b"damaged!")
    start(first, second, third)
    third.says("If the vault is damaged")
    third.must("member", "recover", "--survivor")
    wipe(first, second, third)
    start(first, second, third)
    cluster.heals(keys)


def new_vault() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()
    only.retries("backup")
    stop(only, how=signal.SIGTERM)
    cluster.vault = Cluster(0).vault
    only.start()
    cluster.heals(set())
    assert only.command("backup").returncode == 1
    aside = only.volume / "agent/agent.json.old"
    aside.mkdir()
    only.refuses("cannot move", "member", "forget-vault")
    aside.rmdir()
    only.must("member", "forget-vault")
    assert aside.exists()
    cluster.stored()
    assert "its agent has ended" not in cluster.hooks.read_text()


def vault_created_again() -> None:
    cluster = Cluster(1)
    (only,) = cluster.begin()
    keys = cluster.stored()
    wipe(only)
    again = Cluster(1)
    again.replicas = [str(cluster.vault)]
    again.members[0].start()
    again.members[0].says("has backups")
    only.start()
    fresh = Cluster(1)
    (founder,), replica = fresh.members, Path("unmounted").resolve()
    fresh.replicas = [str(replica)]
    replica.mkdir()
    founder.start()
    founder.says("mount its disk")
    founder.must("vault", "copy", "--to", replica)
    wait_for("the founding", founder.is_ready)
    cluster.heals(keys)


def damaged_last_snapshot() -> None:
    cluster = Cluster(1)
    cluster.recovery_point = "10m"
    (only,) = cluster.begin()
    only.retries("backup")
    cluster.takes_writes()
    assert only.call("auth/user/add", name="not in the log", password="secret")
    assert only.process
    (server,), agent = children(only.process.pid), only.child("\0agent\0")
    # The kernel holds the member when it writes the body, which comes after the segments.
    bodies = os.open(next(cluster.vault.glob("c/*/body")), os.O_RDONLY)
    fcntl.fcntl(bodies, fcntl.F_SETOWN, server)
    fcntl.fcntl(bodies, fcntl.F_SETSIG, signal.SIGSTOP)
    fcntl.fcntl(bodies, fcntl.F_NOTIFY, fcntl.DN_CREATE)
    sound = set(cluster.vault.glob("c/*/seg/*"))
    only.process.terminate()
    wait_for("the body", lambda: "T (stopped)" in Path(f"/proc/{server}/status").read_text())
    if Path(f"/proc/{agent}").exists():
        # The body is that of the agent's own backup. The last snapshot follows the agent's end.
        os.kill(server, signal.SIGCONT)
        stop(only)
        damaged_last_snapshot()
        return
    for segment in set(cluster.vault.glob("c/*/seg/*")) - sound:
        segment.write_bytes(bytes(segment.stat().st_size))
    os.kill(server, signal.SIGCONT)
    assert stop(only, how=signal.SIGTERM) == [1]
    assert "only on the disk: snapshot" in only.log.read_text()


def late_log_object(recovery_point: int = 2) -> None:
    """It arrives at the end of the seed's watch for a rival, so it is no sign of one."""
    cluster = idle_member()
    (only,) = cluster.members
    # The watch ends this long after the last object that the seed can see.
    watch, began = recovery_point + 4, time.monotonic()
    early = store(cluster, "early")
    first_end, last_end = began + watch, time.monotonic() + watch
    store(cluster, "late")
    wipe(only)
    late = {path: path.read_bytes() for path in set(cluster.vault.glob("c/*/log/*/*")) - early}
    for path in [*late, *cluster.vault.glob("c/*/status"), only.log]:
        path.unlink()
    only.log.touch()
    cluster.recovery_point = f"{recovery_point}s"
    only.start()
    wait_for("the watch", lambda: "Watching" in only.log.read_text() or only.is_ready())
    assert only.process
    (server,) = children(only.process.pid)
    os.kill(server, signal.SIGSTOP)
    if time.monotonic() > first_end:
        # The machine is too slow for so short a watch.
        stop(only)
        late_log_object(recovery_point * 4)
        return
    for path, content in late.items():
        path.write_bytes(content)
    wait_for("the end of the watch", lambda: time.monotonic() > last_end)
    os.kill(server, signal.SIGCONT)
    assert {"early", "late"} <= only.keys()


def different_data() -> None:
    cluster = Cluster(1)
    (first,), second, third = cluster.begin(), Member(cluster, 1), Member(cluster, 2)
    assert first.call("kv/put", key=b"key", value=b"right value")
    cluster.members = [first, second, third]
    second.start()
    wait_for("the second member", second.is_ready)
    # The comparison with the vault's last records must not be the one that finds it.
    for _ in range(3):
        cluster.takes_writes()
    cluster.stored()
    stop(second, how=signal.SIGTERM)
    database = second.files / "snap/db"
    database.write_bytes(database.read_bytes().replace(b"right value", b"wrong value"))
    first.says("an answer from m1")
    second.start()
    second.says("its data differs from that of m0")
    assert re.search(r"^m1 +differs", first.command("member", "status").stdout, re.MULTILINE)
    wait_for("the sound member to serve again", first.is_ready)
    third.start()
    third.says("members have different data")
    stop(third)
    third.start()
    third.says("members have different data")
    second.retries("member", "join")
    third.retries("member", "join")


def history_beyond_the_quota() -> None:
    cluster = Cluster(3)
    cluster.flags = ["--quota-backend-bytes=4000000"]
    cluster.begin()
    first = cluster.members[0]
    for _ in range(100):
        wait_for("a write", lambda: first.call("kv/put", key=b"large", value=bytes(100_000)))
    assert cluster.acknowledged() <= first.keys()


def full_volume_and_quota() -> None:
    cluster = Cluster(3)
    cluster.flags = ["--quota-backend-bytes=1000000"]
    cluster.sections = {"care": {"onNoSpace": False}}
    first, _, last = cluster.members
    last.volume.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=170m", "tmpfs", last.volume], check=True)
    cluster.begin()

    def is_full() -> bool:
        first.call("kv/put", key=b"large", value=bytes(600_000))
        return "NOSPACE" in first.command("member", "status").stdout

    wait_for("the alarm", is_full)
    stop(last)
    damage(last)
    last.start()
    last.says("`holdfast member clean` makes room")
    last.must("member", "clean")
    wait_for("the join", last.is_ready)
    assert cluster.acknowledged() <= last.keys()


def moving_in() -> None:
    source = Cluster(1)
    (original,) = source.begin()
    keys = source.stored()
    saved = holdfast("ctl", "--endpoints", f"{original.host}:2379", "snapshot", "save", "old.db")
    saved.check_returncode()
    copy = Cluster(1, restoreFrom={"url": str(source.vault)})
    (only,) = copy.begin()
    later = copy.stored()
    wipe(only)
    only.start()
    copy.heals(keys | later)
    # The copy has the source's records, and still must not take its vault.
    stop(original, only, how=signal.SIGTERM)
    shutil.rmtree(only.volume / "agent")
    copy.vault = source.vault
    only.start()
    copy.tells_hooks("the vault belongs to another cluster")

    Path("password").write_text("secret\r\n")
    guarded = Cluster(2, restoreFrom={"file": "old.db"}, rootPasswordFile="password")
    guarded.login = {"user": "root", "passwordFile": "password"}
    start(*guarded.members)
    answer = (0, "")
    while answer[0] not in (200, 400):
        answer = guarded.members[0].page(2379, "/v3/kv/put", '{"key": "eA=="}')
    assert "user name is empty" in answer[1], "the first request was taken without a login"
    last = guarded.members[-1]
    wait_for("the second member", last.is_ready)
    get = ["ctl", "--endpoints", f"{last.host}:2379", "get", max(keys)]
    assert "user name is empty" in holdfast(*get).stderr
    assert max(keys) in holdfast(*get, "--user", "root:secret").stdout

    def has_user() -> bool:
        Path("new.db").unlink(missing_ok=True)
        last.must("vault", "export", "--to", "new.db")
        return b"latecomer" in Path("new.db").read_bytes()

    users = ["ctl", "--endpoints", f"{last.host}:2379", "--user", "root:secret", "user"]
    holdfast(*users, "add", "latecomer:secret").check_returncode()
    wait_for("a snapshot with the user", has_user)


ROWS = [one_lost, all_lost, newer_survivor, older_survivor, sound_data, founding, damaged_alone,
        foreign_vault, other_history]
OTHERS = [growing_and_shrinking, declared_lost, last_writes_and_going_back, moving_in,
          rolled_back_alone, rolled_back_follower, wrong_volume, same_installation,
          vault_created_again, full_volume_and_quota, damaged_vault, new_vault, same_revision,
          damaged_last_snapshot, late_log_object, different_data, history_beyond_the_quota,
          killed_after_shrinking, time_behind_a_hole]
