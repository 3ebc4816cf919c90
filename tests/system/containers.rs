//! Commands as a container runs them: as process 1, and without a temporary directory.

use holdfast_peers::{any_etcd, holdfast, signal};
use holdfast_tests::etcd::{Etcd, free_ports};
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::until;
use std::fs;
use std::path::Path;

async fn site_with_a_backup() -> Site {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    site.back_up().await;
    site
}

/// Runs the binary as process 1, and signals it once it serves or the file `ready` exists.
async fn exit_code_after(name: &str, site: &Site, arguments: &[String]) -> Option<i32> {
    let mut command = site.command_of(Path::new("unshare"), &["-rpf", "--kill-child"]);
    command.arg(holdfast()).args(arguments).stderr(fs::File::create(site.path("log")).unwrap());
    let mut unshare = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    let log = || fs::read_to_string(site.path("log")).unwrap();
    until("it is ready", || log().contains("ready to serve") || site.path("ready").exists()).await;
    let parent = format!("\nPPid:\t{}\n", unshare.id().unwrap());
    let child = fs::read_dir("/proc").unwrap().flatten().find(|process| {
        fs::read_to_string(process.path().join("status")).is_ok_and(|text| text.contains(&parent))
    });
    signal(name, child.unwrap().file_name().to_str().unwrap().parse().unwrap());
    unshare.wait().await.unwrap().code()
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn server_as_process_1_exits_with_the_code_of_its_signal() {
    for (name, code) in [("TERM", 143), ("INT", 130)] {
        let (site, ports) = (Site::on_disk(), free_ports());
        let arguments = [
            "server".to_owned(),
            format!("--data-dir={}", site.path("data").display()),
            format!("--listen-client-urls=http://127.0.0.1:{}", ports.client),
            format!("--advertise-client-urls=http://127.0.0.1:{}", ports.client),
            format!("--listen-peer-urls=http://127.0.0.1:{}", ports.peer),
        ];
        assert_eq!(exit_code_after(name, &site, &arguments).await, Some(code));
    }
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn drill_as_process_1_exits_with_the_code_of_its_signal() {
    let site = site_with_a_backup().await;
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = --version ] && exec echo 'etcd Version: 3.6.0'\n\
         touch {}; exec sleep 600\n",
        site.path("ready").display()
    );
    let arguments = site.on_vault(&["drill", "--server", &site.script("server", &script)]);
    assert_eq!(exit_code_after("TERM", &site, &arguments).await, Some(143));
}

#[tokio::test]
async fn drill_and_check_without_a_temporary_directory_use_the_agents() {
    let mut site = site_with_a_backup().await;
    let config = site.path("agent.yaml").display().to_string();
    // Not even root can write below a file.
    site.set_environment(&[("TMPDIR", format!("{config}/tmp"))]);
    site.succeed(&["vault", "check", "--level", "3", "--config", &config]).await;
    assert!(site.path("state/drills").is_dir());
    let drill = "drill: {schedule: \"0 0 1 1 *\", directory: sandboxes}\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + drill).unwrap();
    site.succeed(&["drill", "--config", &config]).await;
    assert!(site.path("sandboxes").is_dir());
}
