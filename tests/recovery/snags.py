"""What can go wrong around one member under systemd: its settings, its disk, its unit, the terminal."""

from checks import describe, expect_back, note_moment, set_up, wait_until_file_stored, wait_until_protected
from checks import wait_until_stored
from debian_etcd import install_package
from machines import VAULT, begin, eventually, expect, expect_in, on, recover, recovers, refuses, replace, rig, write_file

NODE = "e1"
SETTINGS = "/etc/default/etcd"
DROP_IN = "/etc/systemd/system/etcd.service.d/typo.conf"
HOOK = "/usr/local/bin/page"
LASTING_PATHS = f"/data /data/private {HOOK}"


def put(key):
    on(NODE, f"etcdctl put {key} {key}")
    wait_until_stored(NODE, key)


def expect_keys(*keys):
    found = eventually(lambda: on(NODE, "etcdctl get --prefix '' --print-value-only"))
    expect(found.split() == sorted(keys), found)


def create():
    begin({NODE: "10.0.0.1"})
    install_package(NODE)
    write_file(NODE, SETTINGS, """
        ETCD_DATA_DIR=/data/private/etcd
        ETCD_LISTEN_CLIENT_URLS=http://10.0.0.1:2379,http://127.0.0.1:2379
        ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379
        """)
    on(NODE, "install -d -o etcd -m 700 /data/private; systemctl restart etcd")
    set_up([NODE])
    write_file(NODE, HOOK, "#!/bin/sh\ncat >/dev/null\n")
    on(NODE, f"chmod +x {HOOK}; echo 'hooks: {{command: [{HOOK}]}}' >>/etc/holdfast/agent.yaml; systemctl reload holdfast-agent")
    wait_until_file_stored(NODE, HOOK)
    put("first")


def mistyped_drop_in():
    moment = note_moment()
    put("second")
    write_file(NODE, DROP_IN, "[Service]\nEnvironment=DAEMON_ARGS=--typo\n")
    expect_in(on(NODE, "holdfast files diff"), f"added {DROP_IN}", "--typo")
    report = recover(NODE, f"--time {moment}", 1)
    expect_in(str(report["plan"]["warnings"]), DROP_IN, "--files-at")
    expect_in(report["error"], "etcd.service keeps failing", "not defined: -typo")
    expect_in(on(NODE, f"holdfast files restore --time {moment} --yes 2>&1", codes=(1,)), "is not finished")
    on(NODE, f"holdfast undo --yes; holdfast files restore --time {moment} --yes; test ! -e {DROP_IN}")
    expect_keys("first", "second")


def hidden_data_directory():
    """A script overrides the directory in the unit's settings."""
    write_file(NODE, "/opt/start", "#!/bin/sh\nETCD_DATA_DIR=/data/private/etcd exec etcd\n")
    write_file(NODE, DROP_IN, "[Service]\nExecStart=\nExecStart=/opt/start --data-dir /var/lib/etcd/unused\n")
    on(NODE, "chmod +x /opt/start")
    expect_in(recover(NODE, "--revision 2", 1)["error"], "does not use /var/lib/etcd/unused")
    on(NODE, f"rm {DROP_IN}; test -d /var/lib/etcd/unused/member")
    recovers(NODE, "restore", "--revision 2")
    expect_keys("first")
    on(NODE, "holdfast undo --yes; test ! -e /var/lib/etcd/unused/member")
    expect_keys("first", "second")


def new_machine():
    """It has another address, can bind every address, and lacks a user and a disk. The stored settings have a mistake."""
    on(NODE, f"echo ETCD_QUOTA_BACKEND_BYTES=8GB >>{SETTINGS}")
    wait_until_file_stored(NODE, SETTINGS)
    before = describe(NODE, LASTING_PATHS)
    replace({NODE: "10.0.0.7"})
    install_package(NODE)
    on(NODE, "systemctl stop etcd; usermod --login other etcd")
    refuses(NODE, "etcd.service runs as etcd: create that user")
    on(NODE, "usermod --login etcd other; systemctl start etcd")
    on(NODE, "sysctl net.ipv4.ip_nonlocal_bind=1; echo '/dev/absent /data ext4 noauto' >>/etc/fstab")
    refuses(NODE, "/data is in /etc/fstab")
    on(NODE, "sed -i /absent/d /etc/fstab")
    expect_in(recover(NODE, code=1)["error"], "8GB")
    on(NODE, f"sed -i s/8GB/8000000000/ {SETTINGS}")
    # The terminal is lost after the first step.
    on(NODE, f"""mkfifo terminal; setsid holdfast recover {VAULT} --yes &>terminal &
        grep -q 's  stopped' terminal; kill -HUP -- -$!; wait $!
        grep 'works again' /var/lib/holdfast-recover/last-run.log; grep 8000000000 {SETTINGS}; grep 10.0.0.7 {SETTINGS}""")
    expect_back(NODE, LASTING_PATHS, before)
    expect_keys("first", "second")


def bundled_server():
    """It has taken over, and the new machine's package starts etcd again."""
    write_file(NODE, "/etc/systemd/system/holdfast-server.service.d/data.conf", "[Service]\nReadWritePaths=/data\n")
    on(NODE, f"""(cat {SETTINGS}; echo ETCD_NAME={NODE}) >/etc/default/holdfast-server; systemctl daemon-reload""")
    on(NODE, "systemctl disable --now etcd; systemctl enable holdfast-server")
    wait_until_file_stored(NODE, "/etc/default/holdfast-server")
    replace({NODE: "10.0.0.7"})
    install_package(NODE)
    recovers(NODE, "restore")
    on(NODE, "holdfast undo --yes; systemctl is-enabled etcd")
    expect_keys()
    recovers(NODE, "restore")
    rig("reboot", NODE)
    expect_keys("first", "second")
    expect(on(NODE, "systemctl is-active etcd holdfast-server").split() == ["inactive", "active"], "another unit runs")


def snags():
    create()
    mistyped_drop_in()
    hidden_data_directory()
    new_machine()
    bundled_server()
    wait_until_protected([NODE])
