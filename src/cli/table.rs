//! Tables. In a pipe each row is one line.
//!
//! A table that is too wide for the terminal first loses its optional columns, and then its cells
//! are wrapped. If that is not enough, each row is printed as a block of names and values.

use super::terminal;
use comfy_table::{CellAlignment, presets};
use std::fmt;
use unicode_width::UnicodeWidthStr;

/// The spaces between two columns on a terminal.
const GAP: usize = 2;
/// Sentences are not wrapped into a narrower column.
const MIN_TEXT_WIDTH: usize = 16;

/// A table with a header.
pub(crate) struct Table {
    /// The header, and then the rows.
    lines: Vec<Vec<String>>,
    numeric: &'static [&'static str],
    optional: &'static [&'static str],
}

impl Table {
    pub(crate) fn new(header: &[&str]) -> Table {
        let header = header.iter().map(|title| (*title).to_owned()).collect();
        Table { lines: vec![header], numeric: &[], optional: &[] }
    }

    /// Aligns these columns to the right.
    pub(crate) fn with_numeric(self, numeric: &'static [&'static str]) -> Table {
        Table { numeric, ..self }
    }

    /// Leaves these columns out, in this order, while the table is too wide.
    pub(crate) fn with_optional(self, optional: &'static [&'static str]) -> Table {
        Table { optional, ..self }
    }

    pub(crate) fn add_row<const N: usize>(&mut self, cells: [impl AsRef<str>; N]) {
        self.lines.push(cells.map(|cell| cell.as_ref().replace(char::is_control, " ")).into());
    }

    /// The width that a column takes if its cells are wrapped at `limit`.
    fn width_of(&self, column: usize, limit: usize) -> usize {
        let rows = self.lines.iter().flat_map(|line| terminal::rows(&line[column], limit));
        rows.map(|row| row.width()).max().unwrap_or(0)
    }

    fn render(&self, width: Option<usize>) -> String {
        let mut columns = Vec::from_iter(0..self.lines[0].len());
        let Some(width) = width else { return self.grid(&columns, None) };
        let fits = |columns: &[usize], limit| {
            columns.iter().map(|at| self.width_of(*at, limit) + GAP).sum::<usize>() <= width + 1
        };
        columns.retain(|at| self.lines[1..].iter().any(|row| !row[*at].is_empty()));
        for title in self.optional {
            if !fits(&columns, width) {
                columns.retain(|at| self.lines[0][*at] != *title);
            }
        }
        let widest = columns.iter().map(|at| self.width_of(*at, width)).max().unwrap_or(0);
        match (MIN_TEXT_WIDTH..=widest.max(MIN_TEXT_WIDTH)).rfind(|limit| fits(&columns, *limit)) {
            Some(limit) => self.grid(&columns, Some(limit)),
            None => terminal::wrap(&self.blocks(), width),
        }
    }

    fn grid(&self, columns: &[usize], limit: Option<usize>) -> String {
        let cell = |text: &String| match limit {
            Some(limit) => terminal::rows(text, limit).join("\n"),
            None => text.clone(),
        };
        let cells = |line: &Vec<String>| Vec::from_iter(columns.iter().map(|at| cell(&line[*at])));
        let mut style = presets::UTF8_HORIZONTAL_ONLY;
        style.row_separator = presets::NOTHING.row_separator;
        let mut table = comfy_table::Table::new();
        table.load_style(style).set_header(cells(&self.lines[0]));
        table.add_rows(self.lines[1..].iter().map(cells));
        for (column, at) in table.column_iter_mut().zip(columns) {
            column.set_padding((1, u16::from(limit.is_none())));
            if self.numeric.contains(&self.lines[0][*at].as_str()) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.trim_fmt()
    }

    fn blocks(&self) -> String {
        let indent = self.lines[0].iter().map(|title| title.width()).max().unwrap_or(0) + GAP;
        let block = |row: &Vec<String>| {
            let cells = self.lines[0].iter().zip(row).filter(|(_, cell)| !cell.is_empty());
            Vec::from_iter(cells.map(|(title, cell)| format!("{title:indent$}{cell}\n"))).concat()
        };
        Vec::from_iter(self.lines[1..].iter().map(block)).join("\n")
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(terminal::width(std::io::stdout())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_fits_every_width_and_keeps_its_dates() {
        let (date, reason) = ("2027-01-31 14:00:00Z", "kept for a reason ".repeat(9) + "end");
        let mut table = Table::new(&["number", "taken", "etcd", "reason"]).with_optional(&["etcd"]);
        table.add_row(["1", date, "3.6.0", &reason]);
        for width in 40..300 {
            let text = table.render(Some(width));
            assert!(text.lines().all(|line| line.width() <= width), "{width}\n{text}");
            assert!(text.contains(date) && text.contains("end"), "{width}\n{text}");
        }
        assert!(!table.render(Some(80)).contains("3.6.0"));
        assert!(table.render(None).contains(&format!("3.6.0   {reason}")));
    }
}
