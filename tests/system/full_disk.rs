//! A vault on a disk that its backups fill.

use std::process::Command;

use holdfast_tests::site::Site;

/// With a network and mounts of its own. The arguments are the binary and the key file.
const SCRIPT: &str = r#"
holdfast=$0 vault=(--keys "$1")
ip link set lo up
mkdir small && mount -t tmpfs -o size=3m tmpfs small
"$holdfast" server --data-dir etcd 2>/dev/null &
backup() { "$holdfast" backup --endpoints 127.0.0.1:2379 --to small "${vault[@]}" "$@"; }
write() { head -c 200000 /dev/urandom | base64 | "$holdfast" ctl put a; }
for _ in $(seq 100); do write && break; done
backup --init
for count in $(seq 30); do
  "$holdfast" ctl compact --physical $((count + 1)) && write
  backup || break
done
((count > 4 && count < 30))
# Each of these leaves a wrapped key, as long as there is room for one.
for _ in $(seq 30); do if backup; then exit 1; fi; done
newest=$("$holdfast" snapshots --from small "${vault[@]}" -o json | grep -o '"number": *[0-9]*' | tail -1)
"$holdfast" vault pin "${newest##*[ :]}" --reason test --from small "${vault[@]}"
"$holdfast" vault unpin "${newest##*[ :]}" --from small "${vault[@]}"
"$holdfast" vault check --from small "${vault[@]}" || true
for _ in 1 2; do "$holdfast" vault prune --from small "${vault[@]}" --keep-last 2 --grace 0s; done
backup
"#;

#[test]
#[ignore = "needs user namespaces"]
fn a_prune_frees_a_disk_that_backups_have_filled() {
    let site = Site::on_disk();
    let done = Command::new("unshare")
        .args(["-rnmpf", "--kill-child", "--mount-proc", "bash", "-ec", SCRIPT])
        .args([env!("CARGO_BIN_EXE_holdfast").into(), site.path("keys.yaml")])
        .current_dir(site.path(""))
        .env("XDG_STATE_HOME", site.path("state"))
        .output()
        .unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}
