//! Ends a child process when this process dies, even by SIGKILL.
//!
//! A shell waits on a pipe whose other end only this process holds. The kernel closes the pipe when
//! this process dies. Then the shell ends the child by its process id: a group id would have to be
//! written as `-- -ID`, which not every shell's `kill` understands. (The kernel's parent-death
//! signal would have to be set between fork and exec, which needs unsafe code.) Without a shell on
//! the machine, the child is still killed when its handle is dropped, and the next drill removes
//! what a killed drill left behind.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

/// `$1` is the child's process id. A line on the pipe ends the script without ending the child.
const SCRIPT: &str = r#"
read -r word && exit 0
kill -TERM "$1" 2>/dev/null
for second in 1 2 3 4 5 6 7 8 9 10; do
    kill -0 "$1" 2>/dev/null || exit 0
    sleep 1
done
kill -KILL "$1" 2>/dev/null
"#;

#[derive(Debug)]
pub(crate) struct Watchdog {
    shell: Option<Child>,
}

impl Watchdog {
    /// Starts watching for a child.
    pub(crate) fn start(child: Pid) -> Watchdog {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "watchdog", &child.as_raw_nonzero().to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        // The script needs only `sleep`, and none of the store's credentials.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        let shell = command.spawn();
        match &shell {
            // An image without a shell: its container ends with this process.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::info!(%error, "cannot start /bin/sh: if this process is killed, its server keeps running");
            }
            Ok(_) => {}
        }
        Watchdog { shell: shell.ok() }
    }

    /// Stops watching, because the child has ended.
    pub(crate) fn release(&mut self) {
        let Some(mut shell) = self.shell.take() else { return };
        let released = shell.stdin.take().map(|mut pipe| pipe.write_all(b"done\n"));
        if !matches!(released, Some(Ok(()))) {
            // The shell did not get the line.
            let _ = shell.kill();
        }
        let _ = shell.wait();
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // The server was dropped without `stop`. Closing the pipe makes the shell end the child.
        if let Some(mut shell) = self.shell.take() {
            drop(shell.stdin.take());
            std::thread::spawn(move || shell.wait());
        }
    }
}
