"""Changes of the server or the release under writes, and what the supervisor of etcd promises."""

import http.server
import itertools
import os
import signal
import threading
from collections.abc import Callable
from pathlib import Path

from members import HOLDFAST, Cluster, Member, children, start, stop, wait_for, wipe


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


class Forbidding(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_error(403)


def proxy_that_forbids() -> None:
    """Upstream's etcd takes any 403 for its removal."""
    Cluster.server = "3.6"
    cluster = Cluster(3)
    first, second, third = cluster.begin()
    before = cluster.id()
    stop(second, third, how=signal.SIGTERM)
    proxy = http.server.ThreadingHTTPServer((third.host, 2380), Forbidding)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    wait_for("the end of etcd", lambda: "as if it had been removed" in first.log.read_text())
    proxy.shutdown()
    proxy.server_close()
    start(second, third)
    cluster.heals(set())
    assert cluster.id() == before and not list(Path().glob("*/etcd/member.*/snap"))


def hanging_etcd() -> None:
    Cluster.server = "3.6"
    cluster = Cluster(3)
    cluster.login["hashTimeout"] = "20s"
    third = cluster.begin()[2]
    os.kill(etcd := third.child("etcd-3.6"), signal.SIGSTOP)
    wait_for("the end of etcd", lambda: not Path(f"/proc/{etcd}/exe").exists())
    cluster.heals(set())


def rolling_upgrade() -> None:
    Cluster.server = "bundled"
    cluster = Cluster(3)
    for member in cluster.members:
        member.program = Path(os.environ["HOLDFAST_EARLIER"])
    cluster.begin()
    roll(cluster, lambda member: setattr(member, "program", HOLDFAST))
    cluster.stored()


SERVERS = [switch_of_servers, silent_supervisor, proxy_that_forbids, hanging_etcd]
if os.environ.get("HOLDFAST_EARLIER"):
    SERVERS.append(rolling_upgrade)
