//! Objects as text, in the forms of kubectl.

pub(crate) mod columns;
pub mod diff;
pub mod jsonpath;
mod list;
mod safe;
mod secret;
pub mod yaml;

use std::borrow::Cow;

pub use list::{Format, Options, Printer};
pub use safe::Position;
pub use secret::harmless_fields;

use crate::layout::Place;
use crate::resources::Resources;

/// Text that cannot move a terminal's cursor or change its colours.
pub fn plain(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return text.into();
    }
    let letter = |it: char| if it.is_control() { it.escape_debug().to_string() } else { it.into() };
    text.chars().map(letter).collect::<String>().into()
}

/// The shortest usual name of a folder's type that means nothing else: `deployment`, but
/// `widgets.example.com`.
pub fn type_name(folder: &str) -> String {
    match (Resources::built_in().in_folder(folder), folder.split_once('/')) {
        (Some(resource), _) => resource.singular.clone(),
        (None, Some((group, plural))) => format!("{plural}.{group}"),
        (None, None) => folder.to_owned(),
    }
}

/// An object in a sentence: `deployment shop/web`.
pub fn title(Place { folder, namespace, name }: &Place) -> String {
    let slash = if namespace.is_empty() { "" } else { "/" };
    plain(&format!("{} {namespace}{slash}{name}", type_name(folder))).into_owned()
}

/// A Helm release in a sentence.
pub fn release_title(namespace: &str, name: &str) -> String {
    plain(&format!("Helm release {namespace}/{name}")).into_owned()
}

/// Writes rows in columns that are three spaces apart.
///
/// # Errors
/// Those of `out`.
pub fn aligned(out: &mut dyn std::io::Write, rows: &[Vec<String>]) -> std::io::Result<()> {
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    for (at, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
        widths[at] = plain(cell).chars().count().clamp(widths[at], widths[at].max(4_096));
    }
    for row in rows {
        let cells =
            row.iter().zip(&widths).map(|(cell, width)| format!("{:width$}   ", plain(cell)));
        writeln!(out, "{}", String::from_iter(cells).trim_end())?;
    }
    Ok(())
}
