"""Old volumes that have all keys and other users, and members whose password is wrong."""

import signal
from pathlib import Path

from members import Cluster, Member, holdfast, start, stop, wait_for
from old_data import all_ready, copy, set_back


def add_user(member: Member, name: str) -> None:
    wait_for(name, lambda: member.call("auth/user/add", name=name, password=name)
             or member.call("auth/user/get", name=name))


def raise_raft_index(member: Member) -> None:
    """Beyond that of the vault's snapshot, without a revision."""
    for _ in range(200):
        member.call("maintenance/alarm", action="GET")


def without_a_stored_user(size: int) -> tuple[Cluster, list[Member]]:
    """The members are stopped, on volumes that lack only the vault's user `stored`."""
    cluster = Cluster(size)
    members = cluster.members
    start(*members)
    all_ready(*members)
    add_user(members[0], "first")
    copy(*members)
    start(*members)
    all_ready(*members)
    add_user(members[0], "stored")
    members[0].retries("backup")
    set_back(*members)
    return cluster, members


def old_users_and_a_late_store() -> None:
    cluster, members = without_a_stored_user(3)
    with cluster.store_away():
        start(*members)
        all_ready(*members)
        raise_raft_index(members[0])
    wait_for("the user", lambda: all(one.call("auth/user/get", name="stored") for one in members))


def old_users_that_change_without_the_store() -> None:
    cluster, (only,) = without_a_stored_user(1)
    with cluster.store_away():
        only.start()
        all_ready(only)
        add_user(only, "apart")
        raise_raft_index(only)
    only.says("cannot show that it continues the vault")
    only.must("member", "recover", "--restore")
    assert only.call("auth/user/list")["users"] == ["first", "stored"]


def sound_users_that_change_without_the_store() -> None:
    cluster = Cluster(3)
    members, before = cluster.begin(), cluster.id()
    add_user(members[0], "stored")
    members[0].retries("backup")
    cluster.takes_writes()
    stop(*members)
    with cluster.store_away():
        start(*members)
        add_user(members[0], "later")
    wait_for("the checks", lambda: all(one.is_checked() for one in members))
    cluster.heals(set())
    assert cluster.id() == before


def guarded(size: int) -> tuple[Cluster, list[Member]]:
    Path("password").write_text("secret")
    cluster = Cluster(size, rootPasswordFile="password")
    cluster.login = {"user": "root", "passwordFile": "password"}
    start(*cluster.members)
    all_ready(*cluster.members)
    return cluster, cluster.members


def as_root(member: Member, *words: str) -> None:
    ctl = ["ctl", "--endpoints", f"{member.host}:2379", "--user", "root:secret"]
    wait_for(str(words), lambda: holdfast(*ctl, *words).returncode == 0)


def different_data_and_a_wrong_password() -> None:
    _, (first, second, third) = guarded(3)
    as_root(first, "put", "key", "right value")
    as_root(third, "get", "key")
    stop(second, third, how=signal.SIGTERM)
    database = third.files / "snap/db"
    database.write_bytes(database.read_bytes().replace(b"right value", b"wrong value"))
    Path("password").write_text("mistyped")
    second.start()
    all_ready(first, second)
    third.start()
    third.says("its data differs")


def old_volume_and_a_wrong_password() -> None:
    cluster, (only,) = guarded(1)
    copy(only)
    only.start()
    as_root(only, "put", "stored", "value")
    only.retries("get", "stored")
    set_back(only)
    Path("password").write_text("mistyped")
    with cluster.store_away():
        only.start()
        for _ in range(20):
            as_root(only, "put", "apart", "value")
    only.says("another history")


def old_volume_without_authentication() -> None:
    """Switching it on raises no auth revision."""
    Path("password").write_text("root")
    cluster = Cluster(1)
    cluster.login = {"user": "root", "passwordFile": "password"}
    (only,) = cluster.members
    only.start()
    add_user(only, "root")
    assert only.call("auth/role/add", name="root")
    assert only.call("auth/user/grant", user="root", role="root")
    only.retries("backup")
    copy(only)
    only.start()
    wait_for("authentication", lambda: only.call("auth/enable"))
    only.retries("backup")
    set_back(only)
    with cluster.store_away():
        only.start()
        all_ready(only)
        raise_raft_index(only)
    wait_for("a refusal", lambda: "user name is empty" in only.page(
        2379, "/v3/kv/range", '{"key": "eA=="}')[1])


def last_snapshot_of_an_unchecked_start() -> None:
    cluster = Cluster(1)
    (only,), before = cluster.begin(), cluster.id()
    add_user(only, "first")
    stop(only, how=signal.SIGTERM)
    with cluster.store_away():
        only.start()
        add_user(only, "later")
    stop(only, how=signal.SIGTERM)
    only.start()
    wait_for("the check", only.is_checked)
    cluster.heals(set())
    assert cluster.id() == before


def last_member_to_stop_stays_away() -> None:
    cluster = Cluster(3)
    (last, *others), before = cluster.begin(), cluster.id()
    stop(last, *others)
    with cluster.store_away():
        start(last, *others)
        add_user(last, "later")
        cluster.heals(set())
        stop(*others)
    stop(last, how=signal.SIGTERM)
    start(*others)
    wait_for("the checks", lambda: all(one.is_checked() for one in others))
    cluster.heals(set())
    assert cluster.id() == before


USERS = [old_volume_without_authentication, last_snapshot_of_an_unchecked_start,
         old_users_and_a_late_store, old_users_that_change_without_the_store,
         sound_users_that_change_without_the_store, different_data_and_a_wrong_password,
         old_volume_and_a_wrong_password, last_member_to_stop_stays_away]
