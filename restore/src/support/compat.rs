//! Names of release d1d8821, for programs that were written against it. Holdfast does not use them.

/// Rewords a message about a vault for one that only stands for a snapshot file.
pub fn for_file(message: &str) -> String {
    const PHRASES: [(&str, &str); 7] = [
        ("neither this machine nor the vault has", "this machine lacks"),
        ("the vault has no files of nodes", "a snapshot has none"),
        ("--from and --cluster", "--file"),
        ("the vault's newest state", "the file's state"),
        ("the vault's newest", "the file's"),
        ("the vault", "the file"),
        ("this vault", "this file"),
    ];
    PHRASES.iter().fold(message.to_owned(), |text, (from, to)| text.replace(from, to))
}
