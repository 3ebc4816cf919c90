//! `holdfast console`. The tests of its list of clusters are in `fleet`.

mod access;
mod browser;
mod crawl;
mod fields;
mod proxy;
mod slow;

use holdfast_tests::site::Site;
use std::collections::BTreeSet;
use std::process::Command;

/// A command from a page, as a shell runs it in a folder of its own.
fn pasted(site: &Site, line: &str) -> Command {
    let folder = site.path("shell");
    std::fs::create_dir_all(&folder).unwrap();
    let script = format!("holdfast() {{ \"$0\" \"$@\"; }}; {line}");
    let mut command = site.command_of("bash".as_ref(), &["-c", &script]);
    command.arg(holdfast_peers::holdfast()).current_dir(folder).env("HOLDFAST_LOG", "warn");
    command
}

/// The commands on some pages.
pub(crate) fn commands(pages: &str) -> BTreeSet<String> {
    let escaped =
        pages.split("class=\"command\"><code>").skip(1).filter_map(|rest| rest.split('<').next());
    let plain = |line: &str| {
        "<>\"'&".chars().fold(line.to_owned(), |line, sign| {
            line.replace(&format!("&#{};", u32::from(sign)), &sign.to_string())
        })
    };
    escaped.map(plain).collect()
}
