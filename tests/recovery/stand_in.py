#!/usr/bin/env python3
"""Stands in for `k3s server` and `rke2 server`, by the name that it is called with. Neither can be had for the tests.

It runs a real etcd and a real kube-apiserver from /shared/programs, and enforces the rules below. K is
github.com/k3s-io/k3s, on which rke2 is built; only single files of several releases could be read. R is
github.com/rancher/rke2 at 6ce1a8019.

 1. Flags win over config.yaml.d, that over config.yaml, and that over variables. K pkg/configfilearg/parser.go
 2. `token-file` wins over `token`. K pkg/cli/server/server.go
 3. A reset refuses a server to join, and needs a token. K pkg/cli/server/server.go
 4. With `etcd-s3`, the snapshot's path names an object in a bucket. K pkg/etcd/etcd.go, Reset
 5. Without data, `cluster-init` or a server to join, k3s uses SQLite. K pkg/cluster/managed.go
 6. A new etcd takes in the keys of an SQLite database that is left in db. K pkg/etcd/etcd.go, newCluster
 7. The CAs and passwords are in etcd, under a key that the token names. K pkg/cluster/encrypt.go, storage.go
 8. A CA's certificate must fit its key before anything is signed. K pkg/daemons/control/deps
 9. A start or a join ends if a file in tls or cred is newer than the cluster's, and differs. K pkg/cluster/bootstrap.go
10. A reset writes cred/passwd again from the tokens that it is given. K pkg/etcd/etcd.go, Reset
11. A server with etcd's data does not join. One that joins needs a token, whose digest must be that of the
    target's CA. K pkg/cluster/bootstrap.go
12. A member's name is its Node's with eight random digits, and a Node may have only one. K pkg/etcd/etcd.go, join
13. rke2's etcd and API server are pods, and outlive its unit. R bundle/lib/systemd/system/rke2-server.service
14. rke2 downloads its images at the first start or reset, through the proxy in its variables. R pkg/bootstrap
15. With `profile: cis`, rke2 needs the user etcd and four sysctls. R pkg/cli/cmds/profile_linux.go
16. A reset leaves db/reset-flag, and the next start removes it. K pkg/cluster/managed.go

Unlike the real programs, it has no kubelet, stores the CAs in clear, and has its API server on port 6444.
"""

import base64
import hashlib
import http.server
import json
import os
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

NAME = Path(sys.argv[0]).name
PROGRAMS = Path("/shared/programs")
SERVER = Path(f"/var/lib/rancher/{NAME}/server")
TLS, CRED, DATA = SERVER / "tls", SERVER / "cred", SERVER / "db/etcd"
AUTHORITIES = ("server-ca", "client-ca", "etcd/server-ca")
SHARED = [*(f"tls/{ca}.{end}" for ca in AUTHORITIES for end in ("crt", "key")),
          "tls/service.key", "cred/passwd", "cred/encryption-config.json"]
HOST = socket.gethostname()


def fatal(text):
    print(f"level=fatal msg={text!r}", file=sys.stderr, flush=True)
    os._exit(1)


def read_settings():
    prefix = f"{NAME.upper()}_"
    found = {name.removeprefix(prefix).lower().replace("_", "-"): value
             for name, value in os.environ.items() if name.startswith(prefix)}
    found["server"] = found.get("url", "")
    config = Path(f"/etc/rancher/{NAME}/config.yaml")
    for path in [config] * config.exists() + sorted(config.parent.glob("config.yaml.d/*.yaml")):
        pairs = (line.split(": ", 1) for line in path.read_text().splitlines())
        found |= {name: value.strip('"') for name, value in pairs}
    words = sys.argv[2:]
    while words:
        name, has_value, value = words.pop(0).lstrip("-").partition("=")
        found[name] = value if has_value else words.pop(0) if words and words[0][0] != "-" else "true"
    if found.get("token-file"):
        found["token"] = Path(found["token-file"]).read_text().strip()
    return {name: value for name, value in found.items() if value not in ("", "false")}


SETTINGS = read_settings()
ADDRESS = SETTINGS.get("node-ip") or subprocess.check_output(["hostname", "-I"], text=True).split()[0]


def run(*words, text=None):
    done = subprocess.run([str(word) for word in words], input=text, capture_output=True, text=True, check=False,
                          env={"PATH": os.environ["PATH"]})
    if done.returncode:
        raise OSError(f"{words[0]}: {done.stderr}")
    return done.stdout


def retried(work):
    end = time.monotonic() + 240
    while True:
        try:
            return work()
        except OSError as error:
            if time.monotonic() > end:
                fatal(str(error))
            time.sleep(0.3)


def etcdctl(*words, host="127.0.0.1", text=None):
    return run(PROGRAMS / "etcdctl", f"--endpoints=https://{host}:2379", f"--cacert={TLS}/etcd/server-ca.crt",
               f"--cert={TLS}/etcd/client.crt", f"--key={TLS}/etcd/client.key", *words, text=text)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


def password():
    known = CRED / "passwd"
    token = SETTINGS.get("token") or (known.read_text().split(",")[0] if known.exists() else secrets.token_hex(16))
    return token.split("::server:")[-1]


def bootstrap_key():
    return "/bootstrap/" + hashlib.sha256(password().encode()).hexdigest()[:12]


def new_key(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", path)


def make_files():
    """What is missing of the cluster's files, and all of this node's."""
    own = password()
    write(CRED / "passwd", f"{own},server\n{SETTINGS.get('agent-token', own)},node\n")
    for ca in AUTHORITIES:
        if not (TLS / f"{ca}.key").exists() or not (TLS / f"{ca}.crt").exists():
            new_key(TLS / f"{ca}.key")
            run("openssl", "req", "-x509", "-key", TLS / f"{ca}.key", "-subj", f"/CN={ca.replace('/', '-')}",
                "-days", 3650, "-out", TLS / f"{ca}.crt")
        if run("openssl", "x509", "-noout", "-pubkey", "-in", TLS / f"{ca}.crt") != run(
                "openssl", "pkey", "-pubout", "-in", TLS / f"{ca}.key"):
            fatal(f"the key of {ca} does not fit its certificate")
    if not (TLS / "service.key").exists():
        new_key(TLS / "service.key")
        key = {"name": "aescbckey", "secret": base64.b64encode(os.urandom(32)).decode()}
        write(CRED / "encryption-config.json", json.dumps({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [key]}}]}]}))
    for leaf, ca in (("etcd/client", "etcd/server-ca"), ("serving", "server-ca"), ("client-admin", "client-ca")):
        new_key(TLS / f"{leaf}.key")
        run("openssl", "req", "-x509", "-key", TLS / f"{leaf}.key", "-subj", "/O=system:masters/CN=admin", "-days", 365,
            "-CA", TLS / f"{ca}.crt", "-CAkey", TLS / f"{ca}.key", "-out", TLS / f"{leaf}.crt",
            "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:127.0.0.1,IP:{ADDRESS}")
    write(SERVER / "token", f"K10{hashlib.sha256((TLS / 'server-ca.crt').read_bytes()).hexdigest()}::server:{own}\n")
    if not Path("/etc/rancher/node/password").exists():
        write(Path("/etc/rancher/node/password"), secrets.token_hex(16))


def bundle():
    return json.dumps({path: [(SERVER / path).read_text(), (SERVER / path).stat().st_mtime] for path in SHARED})


def take_files(text, overwrites=False):
    for path, (content, written) in json.loads(text).items():
        own = SERVER / path
        if not overwrites and own.exists() and own.read_text() != content and own.stat().st_mtime > written:
            fatal(f"{own} newer than datastore and could cause a cluster outage")
        write(own, content)


def stored_files():
    keys = retried(lambda: etcdctl("get", "/bootstrap/", "--prefix", "--keys-only")).split()
    if keys and bootstrap_key() not in keys:
        fatal("bootstrap data already found and encrypted with different token")
    return keys and retried(lambda: etcdctl("get", bootstrap_key(), "--print-value-only"))


def launch(program, *flags):
    """rke2's programs leave its process group."""
    if NAME == "rke2" and subprocess.run(["pgrep", "-x", program], capture_output=True, check=False).stdout:
        return None
    log = Path(f"/var/log/stand-in-{program}").open("a")
    return subprocess.Popen([PROGRAMS / program, *flags], stdout=log, stderr=log, env={}, start_new_session=NAME == "rke2")


def start_etcd(name, cluster, state):
    tls = {"cert-file": f"{TLS}/etcd/client.crt", "key-file": f"{TLS}/etcd/client.key",
           "trusted-ca-file": f"{TLS}/etcd/server-ca.crt", "client-cert-auth": True}
    peer, client = f"https://{ADDRESS}:2380", f"https://{ADDRESS}:2379"
    write(DATA / "name", name)
    write(DATA / "config", json.dumps({
        "name": name, "data-dir": str(DATA), "initial-cluster": cluster, "initial-cluster-state": state,
        "listen-peer-urls": peer, "initial-advertise-peer-urls": peer, "advertise-client-urls": client,
        "listen-client-urls": f"{client},https://127.0.0.1:2379", "election-timeout": 5000, "heartbeat-interval": 500,
        "client-transport-security": tls, "peer-transport-security": tls}))
    return launch("etcd", f"--config-file={DATA}/config")


def reset(name, own):
    if "server" in SETTINGS:
        fatal("cannot perform cluster-reset while server URL is set")
    if "token" not in SETTINGS or "etcd-s3" in SETTINGS:
        fatal("the token is missing, or the snapshot is not in the bucket")
    if (SERVER / "db/state.db").exists():
        fatal("the keys of an SQLite database would be mixed into the snapshot's")
    make_files()
    shutil.rmtree(DATA, ignore_errors=True)
    run(PROGRAMS / "etcdutl", "snapshot", "restore", SETTINGS["cluster-reset-restore-path"], f"--data-dir={DATA}",
        f"--name={name}", f"--initial-cluster={own}", f"--initial-advertise-peer-urls=https://{ADDRESS}:2380")
    (SERVER / "db/reset-flag").touch()
    etcd = start_etcd(name, own, "new") or fatal("another etcd runs")
    take_files(stored_files(), overwrites=True)
    make_files()
    etcd.terminate()
    etcd.wait()


def join(name, own):
    if "token" not in SETTINGS:
        fatal("a token is required to join a cluster")

    def fetch(path):
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        return retried(lambda: opener.open(SETTINGS["server"] + path, timeout=10).read())

    digest = SETTINGS["token"].partition("::")[0]
    if digest.startswith("K10") and digest[3:] != hashlib.sha256(fetch("/cacerts")).hexdigest():
        fatal("token CA hash does not match the cluster's")
    take_files(fetch(f"/bootstrap/{password()}") or fatal("not authorized"))
    make_files()
    host = SETTINGS["server"].split("/")[2].split(":")[0]
    members = json.loads(retried(lambda: etcdctl("member", "list", "-w", "json", host=host)))["members"]
    if any(member.get("name", "")[:-9] == HOST for member in members):
        fatal("duplicate node name found")
    added = retried(lambda: etcdctl("member", "add", name, "--learner", f"--peer-urls=https://{ADDRESS}:2380", "-w", "json", host=host))
    start_etcd(name, ",".join([own, *(f"{one['name']}={one['peerURLs'][0]}" for one in members)]), "existing")
    retried(lambda: etcdctl("member", "promote", f"{json.loads(added)['member']['ID']:x}", host=host))


class Supervisor(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        pages = {"/cacerts": (TLS / "server-ca.crt").read_text(), f"/bootstrap/{password()}": bundle()}
        body = pages.get(self.path, "").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def start_api_server():
    launch("kube-apiserver", "--etcd-servers=https://127.0.0.1:2379", f"--etcd-cafile={TLS}/etcd/server-ca.crt",
           f"--etcd-certfile={TLS}/etcd/client.crt", f"--etcd-keyfile={TLS}/etcd/client.key", "--secure-port=6444",
           f"--tls-cert-file={TLS}/serving.crt", f"--tls-private-key-file={TLS}/serving.key",
           f"--client-ca-file={TLS}/client-ca.crt", f"--encryption-provider-config={CRED}/encryption-config.json",
           f"--service-account-key-file={TLS}/service.key", f"--service-account-signing-key-file={TLS}/service.key",
           "--service-account-issuer=https://kubernetes.default.svc", "--service-cluster-ip-range=10.43.0.0/16")
    kubeconfig = Path(f"/etc/rancher/{NAME}/{NAME}.yaml")
    write(kubeconfig, json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "default",
        "contexts": [{"name": "default", "context": {"cluster": "default", "user": "default"}}],
        "clusters": [{"name": "default", "cluster": {
            "server": "https://127.0.0.1:6444", "certificate-authority": f"{TLS}/server-ca.crt"}}],
        "users": [{"name": "default", "user": {
            "client-certificate": f"{TLS}/client-admin.crt", "client-key": f"{TLS}/client-admin.key"}}]}))
    retried(lambda: run(PROGRAMS / "kubectl", f"--kubeconfig={kubeconfig}", "get", "--raw", "/readyz"))


def check_machine():
    images = SERVER.parent / "data/images"
    if not images.exists() and "HTTPS_PROXY" not in os.environ:
        fatal("cannot download the runtime's image")
    write(images, "")
    if SETTINGS.get("profile") == "cis":
        sysctls = ("vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops")
        if [Path("/proc/sys", name).read_text().strip() for name in sysctls] != ["1", "0", "10", "1"]:
            fatal("invalid kernel parameter value")
        run("getent", "passwd", "etcd")


def main():
    os.umask(0o077)
    if NAME == "rke2":
        check_machine()
    has_data = (DATA / "member/wal").exists()
    is_reset = "cluster-reset" in SETTINGS
    name = (DATA / "name").read_text() if has_data and not is_reset else f"{HOST}-{secrets.token_hex(4)}"
    own = f"{name}=https://{ADDRESS}:2380"
    if is_reset:
        return reset(name, own)
    (SERVER / "db/reset-flag").unlink(missing_ok=True)
    uses_etcd = has_data or NAME == "rke2" or "cluster-init" in SETTINGS or "server" in SETTINGS
    if "server" in SETTINGS and not has_data:
        join(name, own)
    elif uses_etcd:
        if not has_data:
            make_files()
        start_etcd(name, own, "new")
        stored = stored_files()
        take_files(stored) if stored else etcdctl("put", bootstrap_key(), text=bundle())
    else:
        write(SERVER / "db/state.db", "SQLite format 3")
    make_files()
    (SERVER.parent / "agent/pod-manifests").mkdir(parents=True, exist_ok=True)
    supervisor = http.server.ThreadingHTTPServer(("", 9345 if NAME == "rke2" else 6443), Supervisor)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(TLS / "serving.crt", TLS / "serving.key")
    supervisor.socket = context.wrap_socket(supervisor.socket, server_side=True)
    threading.Thread(target=supervisor.serve_forever, daemon=True).start()
    if uses_etcd:
        start_api_server()
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
    return signal.pause()


if __name__ == "__main__":
    main()
