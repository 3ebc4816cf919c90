//! Every link in the documents leads to a file that is there, and to a heading in it. The same
//! holds for the pages that messages, comments, units and alert rules name.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn find(path: &Path, extensions: &[&str], found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find(&path, extensions, found);
        } else if path.extension().is_some_and(|own| extensions.iter().any(|wanted| own == *wanted))
        {
            found.push(path);
        }
    }
}

/// A heading's name in a link, as GitHub makes it.
fn anchor(heading: &str) -> String {
    let kept = |character: &char| character.is_alphanumeric() || " -_".contains(*character);
    heading
        .trim_start_matches('#')
        .trim()
        .to_lowercase()
        .chars()
        .filter(kept)
        .collect::<String>()
        .replace(' ', "-")
}

fn anchors(path: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let root = crate::source::repository();
    let mut files = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"]
        .map(|name| root.join(name))
        .to_vec();
    find(&root.join("docs"), &["md"], &mut files);
    let (mut seen, mut broken) = (0, Vec::new());
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") {
                continue;
            }
            seen += 1;
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            if !target.exists() || (!heading.is_empty() && !anchors(&target).contains(heading)) {
                broken.push(format!("{}: {link}", file.display()));
            }
        }
    }
    assert!(seen > 50, "only {seen} links were found");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_that_the_product_names_exists() {
    let (root, mut files) = (crate::source::repository(), Vec::new());
    for folder in ["src", "agent", "restore", "vault", "kube", "server", "ctl", "etc", "systemd"] {
        let kinds = ["rs", "proto", "yaml", "json", "txt", "service", "conf"];
        find(&root.join(folder), &kinds, &mut files);
    }
    let mut seen = 0;
    for file in files.iter().filter(|file| !file.iter().any(|part| part == "golden")) {
        let text = fs::read_to_string(file).unwrap_or_default();
        for word in text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-_#:".contains(c)) {
            let word = word.trim_start_matches("file://").trim_end_matches(['.', ':']);
            let word = word.trim_start_matches("/usr/share/doc/holdfast/");
            if word.starts_with("docs/") {
                let (path, heading) = word.split_once('#').unwrap_or((word, ""));
                let page = root.join(path);
                let exists =
                    page.exists() && (heading.is_empty() || anchors(&page).contains(heading));
                assert!(exists, "{}: {word}", file.display());
                seen += 1;
            }
        }
    }
    assert!(seen > 20, "only {seen} names were found");
}

#[test]
fn the_manual_stays_short() {
    let words_in = |folder| {
        let mut pages = Vec::new();
        find(&crate::source::repository().join(folder), &["md"], &mut pages);
        let count = |page| fs::read_to_string(page).unwrap().split_whitespace().count();
        pages.iter().map(count).sum::<usize>()
    };
    let words = words_in("docs/guide") + words_in("docs/runbooks");
    assert!(words <= 20_000, "{words} words: move rare cases to docs/reference");
    let words = words_in("docs");
    assert!(words <= 56_000, "{words} words: leave out what no reader would act on");
}
