"""One member of upstream's etcd, in the test's own network namespace."""

import base64
import http.client
import json
import os
import pathlib
import subprocess
import time

PEERS = pathlib.Path(os.environ.get("HOLDFAST_PEERS") or pathlib.Path.home() / ".cache/holdfast/peers")
CLIENT, PEER = "http://127.0.0.1:2379", "http://127.0.0.1:2380"
IDENTITY = ["--name=one", f"--initial-advertise-peer-urls={PEER}", f"--initial-cluster=one={PEER}"]


class Refused(Exception):
    pass


class Client:
    token = None

    def log_in(self, user):
        return self.call("auth/authenticate", name=user, password=user)["token"]

    def call(self, path, seconds=120, token=None, **body):
        link = http.client.HTTPConnection("127.0.0.1", 2379, timeout=seconds)
        try:
            text = json.dumps(body, default=lambda raw: base64.b64encode(raw).decode())
            link.request("POST", f"/v3/{path}", text, {"Authorization": token or self.token} if self.token else {})
            answer = link.getresponse()
            if answer.status != 200:
                raise Refused(answer.read().decode())
            return json.load(answer)
        finally:
            link.close()

    def values(self):
        """All keys with their values; None if it fails to read them."""
        try:
            found = self.call("kv/range", key=b"\0", range_end=b"\0").get("kvs", [])
        except (Refused, OSError, http.client.HTTPException):
            return None
        return {base64.b64decode(kv.get("key", "")): base64.b64decode(kv.get("value", "")) for kv in found}

    def cancels_watch(self, seen):
        """Whether a client that has seen this revision, and resumes its watch, is told to read again."""
        link = http.client.HTTPConnection("127.0.0.1", 2379, timeout=120)
        try:
            link.request("POST", "/v3/watch", json.dumps({"create_request": {"key": "AA==", "range_end": "AA==", "start_revision": seen + 1}}))
            answers = (json.loads(line)["result"] for line in link.getresponse())
            return int(next(answers)["header"]["revision"]) > seen and next(answers).get("canceled", False)
        finally:
            link.close()


class Etcd(Client):
    def __init__(self, version, directory, *flags):
        self.process = subprocess.Popen(
            [PEERS / f"etcd-{version}", f"--data-dir={directory}", *IDENTITY, f"--listen-peer-urls={PEER}",
             f"--listen-client-urls={CLIENT}", f"--advertise-client-urls={CLIENT}", "--heartbeat-interval=10",
             "--election-timeout=50", "--bcrypt-cost=4", *flags],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def serves(self, seconds=120):
        end = time.monotonic() + seconds
        while self.process.poll() is None and time.monotonic() < end:
            try:
                self.call("kv/range", seconds, key=b"any")
                return True
            except Refused as refusal:
                if "user name is empty" in str(refusal):
                    self.token = self.log_in("root")
            except (OSError, http.client.HTTPException):
                time.sleep(0.02)
        return False


def restore(version, snapshot, directory, *flags):
    tool = PEERS / ("etcdctl-3.4" if version == "3.4" else f"etcdutl-{version}")
    subprocess.run([tool, "snapshot", "restore", snapshot, f"--data-dir={directory}", *IDENTITY, *flags], check=True,
                   capture_output=True)
