//! The members' machines: each has a network namespace and a file system of its own, below a
//! private `/run`. The members find each other in SRV records.

use crate::fault::{FIND_FAKETIME, Fault};
use holdfast_api::client::{Client, ClientConfig};
use holdfast_api::etcdserverpb::PutRequest;
use holdfast_tests::delay::DelayProxy;
use holdfast_tests::workload::eventually;
use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command};

/// The address of the clients, the proxies and the name server.
const HUB: &str = "10.0.0.100";
const MAX_MEMBERS: usize = 7;

/// Runs a script; its output, or its errors.
pub(crate) fn try_shell(script: &str) -> Result<String, String> {
    let output = Command::new("bash").args(["-ec", script]).output().expect("bash starts");
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{script}: {}", text(&output.stderr)))
    }
}

pub(crate) fn shell(script: &str) -> String {
    try_shell(script).unwrap_or_else(|why| panic!("{why}"))
}

pub(crate) fn address(at: usize) -> String {
    format!("10.0.0.{}", at + 1)
}

pub(crate) fn client(at: usize) -> Client {
    Client::lazy(ClientConfig::new([format!("http://{}:2379", address(at))])).expect("a valid URL")
}

/// Joins the machines by a bridge. The domain `ofN.test` lists the first N of them.
pub(crate) fn make_network() {
    shell(&format!(
        "mount -t tmpfs none /run; ip link set lo up; ip link add br0 address 02:00:00:00:00:01 type bridge
         ip addr add {HUB}/24 dev br0; ip link set br0 up; echo nameserver {HUB} > /run/resolv.conf
         file=$(realpath -m /etc/resolv.conf)
         case $file in /run/*) install -D /dev/null $file; esac
         mount --bind /run/resolv.conf $file"
    ));
    let mut records = String::new();
    for at in 0..MAX_MEMBERS {
        let address = address(at);
        shell(&format!(
            "ip netns add m{at}; ip link add to{at} type veth peer name eth0 netns m{at}; mkdir /run/m{at}
             ip link set to{at} master br0 up; ip -n m{at} addr add {address}/24 dev eth0; ip -n m{at} link set eth0 up"
        ));
        records += &format!(" --host-record=m{at}.test,{address}");
        for size in at + 1..=MAX_MEMBERS {
            records += &format!(" --srv-host=_etcd-server._tcp.of{size}.test,m{at}.test,2380");
        }
    }
    shell(&format!(
        "dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --user=root {records}"
    ));
}

/// The members of one scenario. Dropping it ends them and wipes their disks.
pub(crate) struct Machines {
    members: Vec<(Command, Child)>,
    /// Milliseconds by which each member's proxy holds bytes back.
    pub(crate) delays: Vec<DelayProxy>,
}

impl Machines {
    pub(crate) async fn start(
        holdfast: &Path,
        flags: &[String],
        fault: Fault,
        count: usize,
    ) -> Machines {
        let mut machines = Machines { members: Vec::new(), delays: Vec::new() };
        for at in 0..count {
            let (own, proxy) = (address(at), |at| format!("{HUB}:{}", 2380 + at));
            shell(&match fault {
                Fault::PowerLoss => format!(
                    "truncate -s 1G /run/disk{at}; mkfs.ext4 -q /run/disk{at}; mount -o loop /run/disk{at} /run/m{at}"
                ),
                _ => format!("mount -t tmpfs -o size=1G none /run/m{at}"),
            });
            let mut command = Command::new("nsenter");
            command.arg(format!("--net=/run/netns/m{at}")).arg(holdfast).arg("server");
            let mut line = format!(
                "--name m{at} --data-dir /run/m{at}/data --listen-peer-urls http://{own}:2380 --listen-client-urls http://{own}:2379 \
                 --advertise-client-urls http://{own}:2379 --snapshot-count 2000 --snapshot-catchup-entries 500 --initial-advertise-peer-urls "
            );
            if fault == Fault::Delay {
                machines.delays.push(DelayProxy::start(&proxy(at), format!("{own}:2380")).await);
                let all: Vec<String> =
                    (0..count).map(|at| format!("m{at}=http://{}", proxy(at))).collect();
                line += &format!("http://{} --initial-cluster {}", proxy(at), all.join(","));
            } else {
                line += &format!("http://{own}:2380 --discovery-srv of{count}.test");
            }
            if fault == Fault::ClockJump {
                command.env(
                    "LD_PRELOAD",
                    shell(&format!("echo +0 > /run/clock{at}; {FIND_FAKETIME}")),
                );
                command.env("FAKETIME_TIMESTAMP_FILE", format!("/run/clock{at}"));
                command
                    .env("FAKETIME_CACHE_DURATION", "1")
                    .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
            }
            let log = OpenOptions::new().create(true).append(true).open(format!("/run/log{at}"));
            command.args(line.split(' ')).args(flags).stderr(log.expect("a log file"));
            let child = command.spawn().expect("nsenter starts");
            machines.members.push((command, child));
        }
        machines
    }

    pub(crate) fn count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn boot(&mut self, at: usize) {
        let (command, child) = &mut self.members[at];
        *child = command.spawn().expect("nsenter starts");
    }

    pub(crate) fn kill(&mut self, at: usize) {
        let child = &mut self.members[at].1;
        child.kill().and_then(|()| child.wait()).expect("a child can be killed");
    }

    pub(crate) fn signal(&self, at: usize, name: &str) {
        shell(&format!("kill -{name} {}", self.members[at].1.id()));
    }

    /// Waits until all members answer, and returns the one that leads.
    pub(crate) async fn leader(&self) -> usize {
        eventually(async || {
            let mut leader = Err("no member leads".to_owned());
            for at in 0..self.count() {
                let status =
                    client(at).members()[0].status().await.map_err(|error| error.to_string())?;
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    leader = Ok(at);
                }
            }
            leader
        })
        .await
    }

    /// Uses up the room that a member's files have left on its full disk, until it stops itself.
    pub(crate) async fn write_until_stopped(&mut self, at: usize) {
        let put = PutRequest { key: "large".into(), value: vec![7; 1 << 20], ..Default::default() };
        let status = eventually(async || match self.members[at].1.try_wait().expect("a child") {
            Some(status) => Ok(status),
            None => Err(client(at).kv().put(put.clone()).await),
        })
        .await;
        assert_eq!(status.code(), Some(1));
    }

    /// The number of lines with this text in all logs.
    pub(crate) fn logged(&self, text: &str) -> String {
        shell(&format!("cat /run/log* | grep '{text}' | wc -l"))
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let ends: Vec<_> = self.members.iter_mut().map(|(_, child)| child.try_wait()).collect();
            eprintln!("exit status of each member: {ends:?}");
            eprintln!("{}", try_shell("tail -n 15 /run/log*").unwrap_or_default());
        }
        for at in 0..self.count() {
            self.kill(at);
            let _ = try_shell(&format!("umount /run/m{at}; rm -f /run/disk{at} /run/log{at}"));
        }
    }
}
