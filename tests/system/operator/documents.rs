//! Extracts commands from documents and from program output.

/// The commands in a text: lines that begin with one of `programs`, also after `#` or a colon.
/// Lines that end in a backslash are joined, and comments after a command are removed.
pub(crate) fn commands(text: &str, programs: &[&str]) -> Vec<String> {
    let joined = text.replace("\\\n", " ");
    let command = |line: &str| {
        let begins = |text: &str| {
            programs
                .iter()
                .any(|program| text.strip_prefix(program).is_some_and(|rest| rest.starts_with(' ')))
        };
        let line = line.trim_start_matches(['#', ' ', '$']);
        let line = if begins(line) { line } else { line.split_once(": ")?.1.trim_start() };
        // An explanation after a command begins with two spaces.
        let line = line.split("  # ").next().unwrap_or_default();
        let line = line.split(" # ").next().unwrap_or_default();
        begins(line).then(|| line.split_whitespace().collect::<Vec<_>>().join(" "))
    };
    joined.lines().filter_map(command).collect()
}

/// The commands in the fenced block below a heading. Each runs in the directory of the last `cd`.
pub(crate) fn block(text: &str, heading: &str) -> Vec<String> {
    let (_, below) = text.split_once(heading).unwrap_or_else(|| panic!("no heading {heading}"));
    let block = below.split("```").nth(1).expect("a fenced block");
    let (mut place, mut found) = (String::new(), Vec::new());
    for command in commands(block, &["holdfast", "cd"]) {
        match command.strip_prefix("cd ") {
            Some(folder) => place = format!("cd {folder} && "),
            None => found.push(format!("{place}{command}")),
        }
    }
    found
}
