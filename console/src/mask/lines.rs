//! A masked value or diff as the lines of a page, of a limited size.
//!
//! In a diff, a long line keeps only the surroundings of its changes, which are marked.

use std::time::{Duration, Instant};

use similar::{Algorithm, DiffTag};

use super::fields::HIDDEN;

const MAX_LINES: usize = 2_000;
const MAX_CHARS: usize = 500_000;
/// One line must leave room for the one that it is compared with.
const MAX_LINE_CHARS: usize = MAX_CHARS / 5;
/// A line with more bytes is long.
const LONG_BYTES: usize = 200;
/// The characters that stay on each side of a change in a long line.
const CONTEXT_CHARS: usize = 60;
/// Long lines are compared in words, and a longer word in pieces of this size.
const MAX_WORD_BYTES: usize = 32;
/// After this time, more is marked than has changed.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A long line is compared with the likest of the other side's lines this near to its own place.
const MAX_SHIFT: usize = 8;
const SAME: &str = "The content is the same in both versions.";
const CUT: &str = "This is too long to be shown whole; the command line prints all.";

/// What a page may show of a value, or of the difference between two.
pub(crate) struct Masked {
    lines: Vec<Line>,
    notes: Vec<&'static str>,
    /// Whether it has an earlier and a later version.
    pub(crate) has_sides: [bool; 2],
}

pub(crate) struct Line {
    pub(crate) class: &'static str,
    /// Each with whether it is marked as changed. In a diff, the first begins with the sign.
    pub(crate) parts: Vec<(bool, String)>,
}

impl Masked {
    pub(crate) fn lines(&self) -> &[Line] {
        &self.lines
    }

    /// Why something is not shown.
    pub(crate) fn notes(&self) -> &[&'static str] {
        &self.notes
    }

    /// Whether it has dots in place of a value, or is cut.
    pub(crate) fn hides(&self) -> bool {
        let mut parts = self.lines.iter().flat_map(|line| &line.parts);
        self.notes.contains(&CUT) || parts.any(|(_, text)| text.contains(HIDDEN))
    }

    pub(super) fn of_diff(patch: &str) -> Masked {
        let all = Vec::from_iter(patch.lines().skip(1));
        let is_change = |line: &&str| line.starts_with(['+', '-']);
        let (deadline, runs) =
            (Instant::now() + TIMEOUT, all.chunk_by(|a, b| is_change(a) && is_change(b)));
        let lines = runs.flat_map(|run| {
            let (old, new) = run.split_at(run.partition_point(|line| line.starts_with('-')));
            let old_lines = old.iter().enumerate().map(move |line| (line, new));
            old_lines.chain(new.iter().enumerate().map(move |line| (line, old)))
        });
        Masked::new(lines.map(|((at, line), opposite)| match line.split_at_checked(1) {
            Some((sign @ ("+" | "-"), text)) => {
                let near =
                    opposite.iter().take(at + MAX_SHIFT + 1).skip(at.saturating_sub(MAX_SHIFT));
                let other = near.filter(|_| text.len() > LONG_BYTES).map(|other| &other[1..]);
                let mut parts = vec![(false, format!("{sign} "))];
                parts.extend(
                    match other.max_by_key(|other| shared_ends(text, other).iter().sum::<usize>()) {
                        Some(other) => changes(text, other, deadline),
                        None => vec![(false, unquoted(text))],
                    },
                );
                Line { class: if sign == "+" { "added" } else { "removed" }, parts }
            }
            Some((" ", text)) => {
                Line::plain("", format!("  {}", shortened(&unquoted(text), LONG_BYTES)))
            }
            _ => Line::plain("skipped", "  ⋯".to_owned()),
        }))
    }

    /// The lines that a patch adds, without their signs.
    pub(super) fn of_added(patch: &str) -> Masked {
        let added = patch.lines().filter_map(|line| line.strip_prefix('+'));
        Masked::new(added.map(|text| Line::plain("", unquoted(text))))
    }

    fn new(all: impl Iterator<Item = Line>) -> Masked {
        let (mut lines, mut left, mut is_cut) = (Vec::new(), MAX_CHARS, false);
        for mut line in all {
            if lines.len() == MAX_LINES || left == 0 {
                is_cut = true;
                break;
            }
            let mut room = left.min(MAX_LINE_CHARS);
            line.parts.retain_mut(|(_, text)| {
                let (count, had_room) = (text.chars().count(), room > 0);
                is_cut |= count > room;
                *text = shortened(text, room);
                (room, left) = (room.saturating_sub(count), left - count.min(room));
                had_room
            });
            lines.push(line);
        }
        Masked { lines, notes: Vec::from_iter(is_cut.then_some(CUT)), has_sides: [false; 2] }
    }

    /// Says that it stands for two versions with one content.
    pub(super) fn unchanged(self) -> Masked {
        self.with_note(SAME)
    }

    pub(crate) fn is_unchanged(&self) -> bool {
        self.notes.contains(&SAME)
    }

    pub(super) fn with_note(mut self, note: &'static str) -> Masked {
        self.notes.extend(Some(note).filter(|note| !note.is_empty()));
        self
    }
}

impl Line {
    fn plain(class: &'static str, text: String) -> Line {
        Line { class, parts: vec![(false, text)] }
    }
}

/// YAML's quotes would make the dots look like the stored text.
fn unquoted(text: &str) -> String {
    let parts = text.strip_suffix('"').and_then(|text| text.rsplit_once(&format!("\"{HIDDEN}")));
    parts.map_or_else(|| text.to_owned(), |(name, word)| format!("{name}{HIDDEN}{word}"))
}

/// The bytes that two lines share at their beginnings, and in the rest at their ends.
fn shared_ends(one: &str, other: &str) -> [usize; 2] {
    let bytes = |(a, b): (char, char)| (a == b).then(|| a.len_utf8());
    let start: usize = one.chars().zip(other.chars()).map_while(bytes).sum();
    let ends = one[start..].chars().rev().zip(other[start..].chars().rev());
    [start, ends.map_while(bytes).sum()]
}

/// The parts of a line that differ from the `other` one, and a little of those that do not.
fn changes(text: &str, other: &str, deadline: Instant) -> Vec<(bool, String)> {
    let ends = shared_ends(text, other);
    let (own, other) = (words(text, ends), words(other, ends));
    let steps =
        similar::capture_diff_slices_deadline(Algorithm::Myers, &own, &other, Some(deadline));
    let part = |(tag, range, _): (DiffTag, std::ops::Range<usize>, _)| {
        let part = own[range].concat();
        let start = part.char_indices().nth(CONTEXT_CHARS).map(|(at, _)| at);
        let end = part.char_indices().nth_back(CONTEXT_CHARS).map(|(at, _)| at);
        match start.zip(end).filter(|(start, end)| tag == DiffTag::Equal && start < end) {
            Some((start, end)) => (false, format!("{} ⋯ {}", &part[..start], &part[end..])),
            None => (tag != DiffTag::Equal, part),
        }
    };
    steps.iter().map(|step| part(step.as_tag_tuple())).collect()
}

/// The shared beginning, the words after it, and the shared end.
fn words(text: &str, [start, end]: [usize; 2]) -> Vec<&str> {
    let (middle, last) = text[start..].split_at(text.len() - start - end);
    let mut words = vec![&text[..start]];
    for mut word in middle.split_inclusive(|letter: char| !letter.is_alphanumeric()) {
        while let Some(end) = (MAX_WORD_BYTES..word.len()).find(|end| word.is_char_boundary(*end)) {
            words.push(&word[..end]);
            word = &word[end..];
        }
        words.push(word);
    }
    words.push(last);
    words
}

pub(super) fn shortened(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
