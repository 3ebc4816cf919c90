"""Changes of the server or the release under writes, and what the supervisor of etcd promises."""

import itertools
import os
import signal
from collections.abc import Callable
from pathlib import Path

from members import HOLDFAST, Cluster, Member, children, stop, wait_for, wipe


def roll(cluster: Cluster, change: Callable[[Member], None]) -> None:
    before = cluster.id()
    for member in cluster.members:
        assert stop(member, how=signal.SIGTERM) == [0]
        change(member)
        member.start()
        cluster.heals(set())
    assert cluster.id() == before and not list(Path().glob("*/etcd/member.*/snap"))


def switch_of_servers() -> None:
    Cluster.server = "bundled"
    cluster = Cluster(3)
    first = cluster.begin()[0]
    # The two servers list these grants in different orders.
    wait_for("the role", lambda: first.call("auth/role/add", name="app")
             or first.call("auth/role/get", role="app"))
    for key, end in itertools.product(b"dbjafhcieg", [b"", b"z"]):
        first.call("auth/role/grant", name="app", perm={"key": bytes([key]), "range_end": end})
    roll(cluster, lambda member: setattr(member, "server", "3.6"))
    assert 'server_go_version="go' in first.page(2381, "/metrics")[1]
    assert first.page(2381, "/health?serializable=true")[0] == 200
    roll(cluster, lambda member: setattr(member, "server", "bundled"))


def silent_supervisor() -> None:
    Cluster.server = "3.6"
    cluster = Cluster(3)
    first, second, third = cluster.begin()
    assert third.process
    (supervisor,), etcd, keys = children(third.process.pid), third.child("etcd-3.6"), third.keys()
    os.kill(supervisor, signal.SIGSTOP)
    wipe(first, second)
    first.start()
    second.start()
    first.says("An address accepts connections")
    assert "--lost" not in first.state()
    os.kill(supervisor, signal.SIGKILL)
    wait_for("the end of etcd", lambda: not Path(f"/proc/{etcd}/exe").exists())
    cluster.heals(keys)


def rolling_upgrade() -> None:
    Cluster.server = "bundled"
    cluster = Cluster(3)
    for member in cluster.members:
        member.program = Path(os.environ["HOLDFAST_EARLIER"])
    cluster.begin()
    roll(cluster, lambda member: setattr(member, "program", HOLDFAST))
    cluster.stored()


SERVERS = [switch_of_servers, silent_supervisor]
if os.environ.get("HOLDFAST_EARLIER"):
    SERVERS.append(rolling_upgrade)
