//! HTML in which data stays text: markup comes only from literals, and all else is escaped.

use std::fmt::{Display, Write};

/// A page, or a part of it.
#[derive(Default)]
pub(super) struct Markup(String);

impl Markup {
    /// Adds `template`, with each `{}` in it replaced by the next of `values` as text.
    pub(super) fn add(&mut self, template: &'static str, values: &[&dyn Display]) {
        let mut values = values.iter();
        for part in template.split("{}") {
            self.0.push_str(part);
            if let Some(value) = values.next() {
                self.text(&value.to_string());
            }
        }
    }

    fn text(&mut self, text: &str) {
        for letter in text.chars() {
            // These would turn the text around them.
            let is_direction = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            // Writing to a string cannot fail.
            let _ = match letter {
                '&' | '<' | '>' | '"' | '\'' => write!(self.0, "&#{};", u32::from(letter)),
                _ if is_direction || letter.is_control() && letter != '\n' => {
                    write!(self.0, "{}", letter.escape_default())
                }
                _ => self.0.write_char(letter),
            };
        }
    }

    /// Begins a table. A title that begins with `#` is that of a column of numbers.
    pub(super) fn table(&mut self, titles: &[&'static str]) {
        self.add("<table><thead><tr>", &[]);
        for title in titles {
            match title.strip_prefix('#') {
                Some(title) => self.add("<th class=\"number\">{}</th>", &[&title]),
                None => self.add("<th>{}</th>", &[title]),
            }
        }
        self.add("</tr></thead>\n", &[]);
    }

    pub(super) fn finish(self) -> String {
        self.0
    }
}
