//! The levels of verification, L0 to L7, in words.

const MEANINGS: [&str; 8] = [
    "files exist",
    "checksums match",
    "data decrypts",
    "database intact",
    "revision log complete",
    "data equals etcd's",
    "etcd starts",
    "objects readable",
];

/// What a level proves.
pub fn meaning(level: u32) -> &'static str {
    MEANINGS.get(level as usize).unwrap_or(&"a check of a newer version")
}

/// A level with its meaning, such as `L6 (etcd starts)`.
pub fn explained(level: u32) -> String {
    format!("L{level} ({})", meaning(level))
}

/// The end of a message that says that a level has failed.
pub fn legend(level: u32) -> String {
    format!("(L{level} is the check \"{}\")", meaning(level))
}
