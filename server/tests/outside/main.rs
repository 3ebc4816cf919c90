//! The server as a process: flags, listeners, TLS, pages, gateway, signals. Compared with
//! upstream's etcd wherever both support the same request.
//!
//! The server process is this test program, started again ([`process`]) with a fake member
//! ([`fake`]).

#![allow(clippy::unwrap_used, reason = "test code")]

mod fake;
mod flags;
mod gateway;
mod pages;
mod process;
mod rpcs;
mod tls;

/// In the process that [`process::ours`] starts, this is the server.
#[test]
fn server_process_gets_its_arguments() {
    let Ok(arguments) = std::env::var(process::ARGUMENTS) else {
        let printed = holdfast_peers::run(&mut process::ours(&["--version"]));
        return assert!(printed.contains("etcd Version: 3.6"), "{printed}");
    };
    let arguments: Vec<String> = arguments.split('\u{1f}').map(str::to_owned).collect();
    let environment: Vec<(String, String)> = std::env::vars().collect();
    let code = holdfast_server::run::run(&arguments, &environment, Box::new(fake::FakeBoot));
    std::process::exit(code.into());
}
