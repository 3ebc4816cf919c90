//! A real kube-apiserver on loopback, perhaps with controllers, and kubectl for it.

use crate::pki::Pki;
use holdfast_peers::peer;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The time for the API server to become ready on a busy machine.
const READY: Duration = Duration::from_secs(180);
/// Each token with its user, UID and group. Only the administrator has rights.
const TOKENS: &str = "admin-token,admin,1,system:masters\nguest-token,guest,2,guests\n";

/// A kube-apiserver. Killed when dropped.
pub struct ApiServer {
    /// The server, and then the controllers.
    processes: Vec<Child>,
    folder: TempDir,
    pki_files: [PathBuf; 2],
    port: u16,
}

impl ApiServer {
    /// Starts it with further flags, and waits until it is ready.
    ///
    /// # Panics
    /// It does not start.
    pub fn start(endpoints: &str, pki: &Pki, port: u16, more: &[&str]) -> ApiServer {
        let mut server = ApiServer::spawn(endpoints, pki, port, more);
        server.wait_for(&["get", "--raw", "/readyz"]);
        server
    }

    /// Starts it without waiting.
    ///
    /// # Panics
    /// There is no such program.
    pub fn spawn(endpoints: &str, pki: &Pki, port: u16, more: &[&str]) -> ApiServer {
        let folder = TempDir::new().expect("a folder for the API server");
        let (server, client, ca) = (pki.server(), pki.client("root"), pki.ca());
        std::fs::write(folder.path().join("tokens"), TOKENS).expect("the folder is ours");
        let mut command = Command::new(peer("kube-apiserver"));
        let mut flag = |name: &str, value: &dyn AsRef<OsStr>| {
            command.arg(format!("--{name}")).arg(value);
        };
        flag("etcd-servers", &endpoints);
        let etcd_files = [("cafile", &ca), ("certfile", &client.cert), ("keyfile", &client.key)];
        for (name, path) in etcd_files.into_iter().filter(|_| endpoints.starts_with("https")) {
            flag(&format!("etcd-{name}"), path);
        }
        flag("secure-port", &port.to_string());
        flag("bind-address", &"127.0.0.1");
        // It is written into the endpoints of the service `kubernetes`; nothing connects to it.
        flag("advertise-address", &"192.0.2.1");
        flag("cert-dir", &folder.path().join("certificates"));
        flag("tls-cert-file", &server.cert);
        flag("tls-private-key-file", &server.key);
        flag("client-ca-file", &ca);
        flag("token-auth-file", &folder.path().join("tokens"));
        flag("service-account-issuer", &"https://kubernetes.default.svc");
        flag("service-account-key-file", &server.cert);
        flag("service-account-signing-key-file", &server.key);
        flag("service-cluster-ip-range", &"10.0.0.0/16");
        // With RBAC, it creates hundreds of objects at its start.
        flag("authorization-mode", &"RBAC");
        let mut own =
            ApiServer { processes: Vec::new(), folder, pki_files: [ca, server.key], port };
        own.write_kubeconfig("admin", &json!({"token": "admin-token"}));
        own.run_beside(command.args(more), "log");
        own
    }

    fn run_beside(&mut self, command: &mut Command, log: &str) {
        let log = std::fs::File::create(self.folder.path().join(log)).expect("the folder is ours");
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        self.processes.push(process.expect("the program starts"));
    }

    /// Starts kube-controller-manager, and waits until it works.
    ///
    /// # Panics
    /// It does not.
    pub fn with_controllers(mut self) -> ApiServer {
        let mut command = Command::new(peer("kube-controller-manager"));
        command.arg("--kubeconfig").arg(self.kubeconfig());
        command.arg("--root-ca-file").arg(&self.pki_files[0]);
        command.arg("--service-account-private-key-file").arg(&self.pki_files[1]);
        command.args([
            "--leader-elect=false",
            "--secure-port=0",
            "--kube-api-qps=200",
            "--kube-api-burst=200",
        ]);
        command
            .args(["--pvclaimbinder-sync-period=1s", "--controllers=*,-node-lifecycle-controller"]);
        self.run_beside(&mut command, "controllers");
        self.wait_for(&["get", "serviceaccount", "default"]);
        self
    }

    /// Waits until kubectl succeeds with these arguments.
    ///
    /// # Panics
    /// It never does.
    pub fn wait_for(&mut self, args: &[&str]) {
        let deadline = Instant::now() + READY;
        while !self.kubectl(args).output().is_ok_and(|it| it.status.success()) {
            let ended = self.processes.iter_mut().find_map(|it| it.try_wait().ok()?);
            let waits = ended.is_none() && Instant::now() < deadline;
            assert!(waits, "kubectl {args:?} fails ({ended:?}):\n{}", self.errors("", 40));
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Writes a kubeconfig with this `user`.
    ///
    /// # Panics
    /// It cannot be written.
    pub fn write_kubeconfig(&self, name: &str, user: &Value) -> PathBuf {
        let cluster = json!({"server": format!("https://127.0.0.1:{}", self.port), "certificate-authority": self.pki_files[0]});
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": user}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        });
        let path = self.folder.path().join(format!("{name}.kubeconfig"));
        std::fs::write(&path, kubeconfig.to_string()).expect("the folder is ours");
        path
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("admin.kubeconfig")
    }

    /// One of upstream's programs as the administrator, without the caller's configuration.
    pub fn client(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new(peer(program));
        command.env("KUBECONFIG", self.kubeconfig()).env("HOME", self.folder.path());
        command.args(args).stdin(Stdio::null());
        command
    }

    /// kubectl as the administrator.
    pub fn kubectl(&self, args: &[&str]) -> Command {
        self.client("kubectl", args)
    }

    /// The server's process id.
    pub fn process(&self) -> u32 {
        self.processes[0].id()
    }

    /// Errors in its log that contain `word`.
    pub fn errors(&self, word: &str, most: usize) -> String {
        let log = std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        let is_error = |line: &&str| {
            let mut letters = line.chars();
            matches!(letters.next(), Some('E' | 'F'))
                && letters.next().is_some_and(char::is_numeric)
        };
        let holds = |line: &&str| line.to_lowercase().contains(word);
        let lines: Vec<&str> = log.lines().filter(is_error).filter(holds).take(most).collect();
        lines.join("\n")
    }

    /// Sends SIGTERM and waits until it ends, so that it can remove its own entry in etcd.
    pub fn stop(mut self) {
        holdfast_peers::signal("TERM", self.processes[0].id());
        drop(self.processes[0].wait());
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        for process in &mut self.processes {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
