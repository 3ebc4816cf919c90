//! Every promise of tests/promises.md has a test: tests/promises.txt names at least one
//! for each number, and each named test exists.

use crate::source::repository;
use std::collections::BTreeMap;

fn read(name: &str) -> String {
    let path = repository().join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The numbers in tests/promises.md, in order.
fn promises(text: &str) -> Vec<&str> {
    text.lines().filter_map(|line| line.strip_prefix("- **")?.split("**").next()).collect()
}

/// Number to tests, as tests/promises.txt has them.
fn tests(text: &str) -> BTreeMap<&str, Vec<&str>> {
    let mut tests: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut number = "";
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if line.starts_with(' ') {
            tests.entry(number).or_default().push(line.trim());
        } else {
            number = line;
            assert!(tests.insert(number, Vec::new()).is_none(), "{number} is listed twice");
        }
    }
    tests
}

/// Whether the source has a function of this name with a test's attribute.
fn has_test(source: &str, name: &str) -> bool {
    let (start, mut is_test) = (format!("fn {name}("), false);
    source.lines().map(str::trim).any(|line| {
        let is_found = is_test && line.trim_start_matches("async ").starts_with(&start);
        let goes_on = is_test && (line.starts_with("#[") || line.starts_with("//"));
        is_test = goes_on || line == "#[test]" || line.starts_with("#[tokio::test");
        is_found
    })
}

#[test]
fn every_promise_has_a_test_that_exists() {
    let (semantics, listed) = (read("tests/promises.md"), read("tests/promises.txt"));
    let (promises, tests) = (promises(&semantics), tests(&listed));
    assert!(promises.len() > 200, "only {} promises were found", promises.len());
    for number in &promises {
        let named = tests.get(number).map_or(0, Vec::len);
        assert!(named > 0, "tests/promises.txt has no test of promise {number}");
    }
    for (number, named) in &tests {
        assert!(promises.contains(number), "tests/promises.md has no promise {number}");
        for test in named {
            let (file, name) = test.split_once("::").expect("file::test");
            let source = std::fs::read_to_string(repository().join(file)).unwrap_or_default();
            // These programs are tests as a whole.
            let is_program = file.starts_with("tests/src/bin/");
            assert!(
                has_test(&source, name) || is_program && source.contains(&format!("fn {name}(")),
                "{number}: tests/promises.txt names {test}, which is no test"
            );
        }
    }
}

#[test]
fn a_function_without_the_attribute_is_no_test() {
    assert!(has_test("#[tokio::test]\n/// Why.\n#[should_panic]\nasync fn a() {}", "a"));
    for source in ["fn a() {}", "#[test]\nfn b() {}\nfn a() {}", "// #[test]\n// fn a() {}"] {
        assert!(!has_test(source, "a"), "{source}");
    }
}
