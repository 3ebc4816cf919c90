//! Every promise of docs/SEMANTICS.md has a test: tests/promises.txt names at least one for each
//! number, and each named test exists.

use crate::source::repository;
use std::collections::BTreeMap;

fn read(name: &str) -> String {
    let path = repository().join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The numbers in docs/SEMANTICS.md, in order.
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

#[test]
fn every_promise_has_a_test_that_exists() {
    let (semantics, listed) = (read("docs/SEMANTICS.md"), read("tests/promises.txt"));
    let (promises, tests) = (promises(&semantics), tests(&listed));
    assert!(promises.len() > 200, "only {} promises were found", promises.len());
    for number in &promises {
        let named = tests.get(number).map_or(0, Vec::len);
        assert!(named > 0, "tests/promises.txt has no test of promise {number}");
    }
    for (number, named) in &tests {
        assert!(promises.contains(number), "docs/SEMANTICS.md has no promise {number}");
        for test in named {
            let (file, name) = test.split_once("::").expect("file::test");
            let source = std::fs::read_to_string(repository().join(file)).unwrap_or_default();
            assert!(
                source.contains(&format!("fn {name}(")),
                "{number}: tests/promises.txt names {test}, which does not exist"
            );
        }
    }
}
