//! Isolated machines for commands with fixed paths and addresses, such as `/etc/kubernetes/pki`,
//! `/var/lib/etcd` and `https://10.0.0.1:2380`. Each has the files of this machine with an overlay
//! for changes. A bridge connects them to a private network.
//!
//! Commands there change no file of this machine outside /tmp, and all processes are ended by their
//! process ids.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

/// Creates the overlay and keeps running. `$0` is its folder; the arguments are names and files of
/// programs.
const SETUP: &str = r#"
set -e
mount -t tmpfs none "$0"
mkdir "$0/up" "$0/work" "$0/root"
mount -t overlay none -o "lowerdir=/,upperdir=$0/up,workdir=$0/work" "$0/root"
for folder in /proc /sys /dev /tmp; do mount --rbind "$folder" "$0/root$folder"; done
while [ $# -gt 0 ]; do
  rm -f "$0/root/usr/local/bin/$1"
  touch "$0/root/usr/local/bin/$1"
  mount --bind "$2" "$0/root/usr/local/bin/$1"
  shift 2
done
# Not before the chroot: commands enter the root that this process has at that moment.
exec chroot "$0/root" sh -c 'echo ready; exec sleep infinity'
"#;

/// Sets up the network of the machine with the bridge.
const HUB: &str = "ip link set lo up; ip link add br0 type bridge; ip addr add 10.0.0.9/24 dev br0; \
    ip link set br0 up";

/// An isolated machine. Dropping it ends all its processes.
pub(crate) struct Machine {
    holder: Child,
    running: Vec<Child>,
    environment: Vec<(String, String)>,
    _layer: TempDir,
}

impl Machine {
    /// Creates a machine with these programs in /usr/local/bin. It is the hub of a new network with
    /// the address 10.0.0.9, or has the address 10.0.0.NUMBER in the network of a hub.
    ///
    /// # Panics
    /// This system does not allow namespaces.
    pub(crate) fn create(place: Option<(&Machine, u8)>, programs: &[(&str, PathBuf)]) -> Machine {
        let layer = TempDir::new().unwrap();
        let mut command = Command::new("unshare");
        command.arg("--net");
        command.args(["--mount", "--propagation", "private", "bash", "-c", SETUP]);
        command.arg(layer.path());
        for (name, file) in programs {
            command.arg(name).arg(file);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut holder = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let mut ready = String::new();
        let out = holder.stdout.take().unwrap();
        BufReader::new(out).read_line(&mut ready).unwrap();
        if ready != "ready\n" {
            let printed = holder.wait_with_output().unwrap();
            panic!("no namespaces: {}", String::from_utf8_lossy(&printed.stderr));
        }
        let machine =
            Machine { holder, running: Vec::new(), environment: Vec::new(), _layer: layer };
        let Some((hub, number)) = place else {
            machine.succeed(HUB);
            return machine;
        };
        machine.succeed(&format!(
            "ip link set lo up && ip link add eth0 type veth peer name to{number} netns {} && \
             ip addr add 10.0.0.{number}/24 dev eth0 && ip link set eth0 up",
            hub.holder.id()
        ));
        hub.succeed(&format!("ip link set to{number} master br0 up"));
        machine
    }

    /// Sets an environment variable for all later commands.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// A command line for root's shell, in root's home directory.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.holder.id().to_string(), "--mount", "--net", "--root"]);
        command.args(["--wd", "bash", "-c", &format!("cd /root; {line}")]);
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if ["AWS_", "ETCD", "HOLDFAST_"].iter().any(|prefix| text.starts_with(prefix)) {
                command.env_remove(&name);
            }
        }
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null());
        command
    }

    /// Runs a command line to its end.
    pub(crate) fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Runs a command line, expects success, and returns its standard output.
    pub(crate) fn succeed(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.run(line);
        let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        assert!(status.success(), "$ {line}\n{status}\n{out}{err}");
        println!("$ {line}\n{out}{err}");
        out.into_owned()
    }

    /// Starts a command line in the background. Its output goes to /root/NAME.log.
    pub(crate) fn start(&mut self, name: &str, line: &str) {
        println!("$ {line} &");
        // With `exec`, the process id is that of the program, not of the shell.
        let line = format!("exec > /root/{name}.log 2>&1; exec {line}");
        self.running.push(self.command(&line).spawn().unwrap());
    }

    /// Stops the last started program with SIGTERM, like a service manager.
    pub(crate) fn stop(&mut self) {
        let mut child = self.running.pop().expect("a program is running");
        holdfast_peers::signal("TERM", child.id());
        child.wait().unwrap();
    }

    /// Repeats a command line until it succeeds.
    pub(crate) fn wait(&mut self, line: &str) {
        let end = std::time::Instant::now() + std::time::Duration::from_secs(90);
        loop {
            let output = self.run(line);
            if output.status.success() {
                return;
            }
            let printed =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let late = std::time::Instant::now() >= end;
            let ended = self.running.iter_mut().any(|child| child.try_wait().unwrap().is_some());
            if late || ended {
                let logs = self.run("tail -n 8 /root/*.log").stdout;
                panic!("$ {line}\n{printed}\n{}", String::from_utf8_lossy(&logs));
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for child in self.running.iter_mut().chain([&mut self.holder]) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
