//! Fits text to the terminal. Text for a pipe or a file stays as it is.
//!
//! A line is broken between words, but never within a date, a size, a quotation or a command, so
//! that these can be copied. Its further rows begin below its last column.

use std::os::fd::AsFd;
use unicode_width::UnicodeWidthStr;

/// The width of a terminal that reports none, such as a serial console.
const USUAL_WIDTH: usize = 80;
const MIN_WIDTH: usize = 40;
/// The programs whose command lines are printed without backticks.
const PROGRAMS: [&str; 10] =
    ["holdfast", "kubectl", "systemctl", "etcdctl", "etcdutl", "sudo", "mv", "cp", "rm", "chown"];

fn requested_width() -> Option<usize> {
    let columns: usize = std::env::var("COLUMNS").ok()?.parse().ok()?;
    (columns > 0).then_some(columns.max(MIN_WIDTH))
}

/// `None`: the stream is no terminal.
pub(super) fn width(stream: impl AsFd) -> Option<usize> {
    let own = match rustix::termios::tcgetwinsize(stream).ok()?.ws_col {
        0 => USUAL_WIDTH,
        columns => usize::from(columns).max(MIN_WIDTH),
    };
    Some(requested_width().unwrap_or(own))
}

/// Wraps `text` if the stream is a terminal.
pub(crate) fn fit(stream: impl AsFd, text: String) -> String {
    match width(stream) {
        Some(width) => wrap(&text, width),
        None => text,
    }
}

pub(super) fn wrap(text: &str, width: usize) -> String {
    let wrap_line = |line: &str| {
        if line.width() <= width || line.ends_with('\\') {
            return line.to_owned();
        }
        let (head, rest) = line.split_at(last_column(line, width / 2));
        let indent = format!("\n{}", " ".repeat(head.width()));
        format!("{head}{}", rows(rest, width.saturating_sub(head.width())).join(&indent))
    };
    Vec::from_iter(text.split('\n').map(wrap_line)).join("\n")
}

/// Where the text begins that follows the last run of spaces before `limit`, and a list's marker.
fn last_column(line: &str, limit: usize) -> usize {
    let follows_gap = |at: &usize| {
        line.split_at_checked(*at)
            .is_some_and(|(head, rest)| head.ends_with("  ") && !rest.starts_with(' '))
    };
    let start = (0..=limit).rfind(follows_gap).unwrap_or(0);
    let is_number = |word: &str| word.strip_suffix('.').is_some_and(|n| n.parse::<u8>().is_ok());
    match line[start..].split_once(' ') {
        Some((word, _)) if word == "-" || is_number(word) => start + word.len() + 1,
        _ => start,
    }
}

/// Breaks one line into rows. A row is wider than `width` only if it cannot be broken.
pub(super) fn rows(mut text: &str, width: usize) -> Vec<String> {
    let mut rows: Vec<String> = Vec::new();
    while !text.is_empty() {
        let phrase = text.trim_start_matches(' ');
        // Within a sentence, another program's name may be an ordinary word.
        let introductions = [":", ";", "run", "with"];
        let may_begin = phrase.starts_with("holdfast ")
            || rows.last().is_none_or(|row| introductions.iter().any(|end| row.ends_with(end)));
        let length =
            if may_begin && is_command(phrase) { phrase.len() } else { phrase_length(phrase) };
        let (spaced, rest) = text.split_at(text.len() - phrase.len() + length);
        match rows.last_mut() {
            Some(row) if row.width() + spaced.width() <= width => row.push_str(spaced),
            _ => rows.push(spaced.trim_start_matches(' ').to_owned()),
        }
        text = rest;
    }
    rows
}

fn is_command(text: &str) -> bool {
    let Some((word, rest)) = text.split_once(' ') else { return false };
    let is_server = ["etcd", "k3s", "rke2"].contains(&word)
        && (rest.starts_with("--") || rest.starts_with("server --"));
    PROGRAMS.contains(&word) || is_server || word.starts_with("--") && word.contains('=')
}

/// The bytes at the start of `text` that must stay in one row.
fn phrase_length(text: &str) -> usize {
    let word_end = |from: usize| text[from..].find(' ').map_or(text.len(), |at| from + at);
    let Some((word, rest)) = text.split_once(' ') else { return text.len() };
    if let Some(open) = word.find(['`', '"'])
        && let Some(length) = text[open + 1..].find(&word[open..=open])
    {
        return word_end(open + 1 + length);
    }
    let is_date = word.matches('-').count() == 2 && rest.starts_with(|c: char| c.is_ascii_digit());
    let unit = rest.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
    let is_size = unit == "B" || unit.ends_with("iB");
    match word.ends_with(|c: char| c.is_ascii_digit()) && (is_date || is_size) {
        true => word_end(word.len() + 1),
        false => word.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_rows_begin_below_the_last_column() {
        assert_eq!(wrap("  note  one two three four", 20), "  note  one two\n        three four");
        assert_eq!(wrap("  1. one two three four\n", 20), "  1. one two three\n     four\n");
    }

    #[test]
    fn no_width_splits_a_date_or_a_command_or_loses_a_word() {
        let whole = [
            "(2027-01-31 14:00:00Z),",
            "1.5 MiB;",
            "`holdfast vault check --level 3`.",
            "\"2 hours ago\"",
            "etcd --name 'ü  b' --data-dir /var/lib/etcd",
        ];
        let line = format!("  größe  {}", whole.join(" and 名前: "));
        for width in 0..200 {
            let wrapped = wrap(&line, width);
            assert!(whole.iter().all(|part| wrapped.contains(part)), "{wrapped}");
            assert!(wrapped.split_whitespace().eq(line.split_whitespace()), "{wrapped}");
            assert!(width < 60 || wrapped.lines().all(|row| row.width() <= width), "{wrapped}");
        }
    }
}
