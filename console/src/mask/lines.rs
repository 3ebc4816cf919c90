//! A masked value or diff as the lines of a page, of a limited size.

use super::fields::HIDDEN;

const MAX_LINES: usize = 2_000;
const MAX_LINE_CHARS: usize = 500;
const CUT: &str = "Only 2,000 lines of 500 characters are shown; the command line prints all.";

/// What a page may show of a value, or of the difference between two.
pub(crate) struct Masked {
    /// The style and the text of each line. In a diff, the text begins with its sign.
    lines: Vec<(&'static str, String)>,
    notes: Vec<&'static str>,
}

impl Masked {
    pub(crate) fn lines(&self) -> &[(&'static str, String)] {
        &self.lines
    }

    /// Why something is not shown.
    pub(crate) fn notes(&self) -> &[&'static str] {
        &self.notes
    }

    pub(super) fn of_diff(patch: &str) -> Masked {
        Masked::new(patch.lines().skip(1).map(|line| match line.split_at_checked(1) {
            Some(("+", text)) => ("added", format!("+ {text}")),
            Some(("-", text)) => ("removed", format!("- {text}")),
            Some((" ", text)) => ("", format!("  {text}")),
            _ => ("skipped", "  ⋯".to_owned()),
        }))
    }

    /// The lines that a patch adds, without their signs.
    pub(super) fn of_added(patch: &str) -> Masked {
        Masked::new(patch.lines().filter_map(|line| Some(("", line.strip_prefix('+')?.to_owned()))))
    }

    fn new(mut all: impl Iterator<Item = (&'static str, String)>) -> Masked {
        let quoted = format!("\"{HIDDEN}");
        let lines = all.by_ref().take(MAX_LINES).map(|(style, text)| {
            // YAML's quotes would make the dots look like the stored text.
            let parts = text.strip_suffix('"').and_then(|text| text.rsplit_once(&quoted));
            let bare = parts.map(|(name, word)| format!("{name}{HIDDEN}{word}"));
            (style, shortened(&bare.unwrap_or(text), MAX_LINE_CHARS))
        });
        let lines = Vec::from_iter(lines);
        let is_cut = all.next().is_some()
            || lines.iter().any(|(_, text)| text.chars().count() > MAX_LINE_CHARS);
        Masked { lines, notes: Vec::from_iter(is_cut.then_some(CUT)) }
    }

    pub(super) fn with_note(mut self, note: &'static str) -> Masked {
        self.notes.extend(Some(note).filter(|note| !note.is_empty()));
        self
    }
}

pub(super) fn shortened(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
