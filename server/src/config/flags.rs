//! The table of flags: every flag of etcd 3.6, the type of its value, and how this server treats
//! it.
//!
//! Invariants:
//! - A test reads upstream's `--help` and checks that each of its flags is here.
//! - No flag is ignored silently. A flag without effect causes a warning at start
//!   ([`Treatment::Accepted`]) or ends the start ([`Treatment::Refused`]).

mod experimental;
mod member;
mod operation;
mod security;

use std::sync::OnceLock;

/// The type of a flag's value, parsed as by Go's flag package.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any text.
    Text,
    /// `1`, `t`, `true`, `0`, `f`, `false` and their capitals; no value means true.
    Bool,
    /// An unsigned 64-bit number.
    Unsigned,
    /// An unsigned 32-bit number, with the error texts of Go's strconv.
    Unsigned32,
    /// A signed number.
    Signed,
    /// A duration such as `1h2m3.5s`.
    Duration,
    /// URLs separated by commas, without duplicates.
    Urls,
    /// URLs or `*`.
    Origins,
    /// Texts separated by commas, sorted and without duplicates.
    Set,
    /// Texts separated by commas, in the given order.
    List,
    /// One of these values.
    OneOf(&'static [&'static str]),
    /// Some of these values, separated by commas.
    SomeOf(&'static [&'static str]),
    /// `Feature=true,…`.
    Gates,
    /// Any value; the flag has no effect since etcd 2.
    Nothing,
}

/// How the server treats a flag that is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    /// It has the same effect as in upstream.
    Honoured,
    /// It has no effect; a warning gives this reason.
    Accepted(&'static str),
    /// The server refuses to start, for this reason.
    Refused(&'static str),
}

/// One flag.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flag {
    /// The name without dashes.
    pub(crate) name: &'static str,
    /// The type of its value.
    pub(crate) kind: Kind,
    /// The default value as text.
    pub(crate) default: &'static str,
    /// How it is treated when set.
    pub(crate) treatment: Treatment,
    /// The flag that replaces it.
    pub(crate) alias_of: Option<&'static str>,
    /// The feature gate that replaces it.
    pub(crate) gate: Option<&'static str>,
    /// Upstream's deprecation warning, word for word, because tests look for it.
    pub(crate) deprecated: Option<&'static str>,
    /// The description in `--help`.
    pub(crate) help: &'static str,
}

/// A section of `--help`.
pub(crate) struct Section {
    /// Its title.
    pub(crate) title: &'static str,
    /// Its flags.
    pub(crate) flags: &'static [Flag],
}

const fn flag(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    let treatment = Treatment::Honoured;
    Flag { name, kind, default, treatment, alias_of: None, gate: None, deprecated: None, help }
}

impl Flag {
    const fn accepted(self, why: &'static str) -> Flag {
        Flag { treatment: Treatment::Accepted(why), ..self }
    }

    const fn refused(self, why: &'static str) -> Flag {
        Flag { treatment: Treatment::Refused(why), ..self }
    }

    const fn alias_of(self, name: &'static str) -> Flag {
        Flag { alias_of: Some(name), ..self }
    }

    const fn gate(self, feature: &'static str) -> Flag {
        Flag { gate: Some(feature), ..self }
    }

    const fn deprecated(self, warning: &'static str) -> Flag {
        Flag { deprecated: Some(warning), ..self }
    }

    /// Whether it can be set without a value.
    pub(crate) fn needs_no_value(&self) -> bool {
        matches!(self.kind, Kind::Bool | Kind::Nothing)
    }

    /// The environment variable that sets it.
    pub(crate) fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

/// The sections of `--help`, which leaves out the last one.
pub(crate) const SECTIONS: [Section; 6] = [
    Section { title: "Member", flags: member::MEMBER },
    Section { title: "Clustering", flags: member::CLUSTERING },
    Section { title: "Security", flags: security::SECURITY },
    Section { title: "Operation and logs", flags: operation::OPERATION },
    Section { title: "Older flag names, removed in etcd 3.7", flags: experimental::EXPERIMENTAL },
    Section { title: "No effect since etcd 2", flags: experimental::IGNORED },
];

/// All flags sorted by name, which is also the order in which variables are read.
pub(crate) fn all() -> &'static [Flag] {
    static ALL: OnceLock<Vec<Flag>> = OnceLock::new();
    ALL.get_or_init(|| {
        let mut flags: Vec<Flag> =
            SECTIONS.iter().flat_map(|section| section.flags.iter().copied()).collect();
        flags.sort_by_key(|flag| flag.name);
        flags
    })
}

/// The flag of that name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    let flags = all();
    flags.binary_search_by_key(&name, |flag| flag.name).ok().map(|at| &flags[at])
}

/// The text of `--help`.
pub(crate) fn help() -> String {
    let mut text = String::new();
    let [listed @ .., _ignored] = &SECTIONS;
    for section in listed {
        text.push_str(&format!("\n{}:\n", section.title));
        for flag in section.flags {
            text.push_str(&format!("  --{} '{}'\n    {}", flag.name, flag.default, flag.help));
            match flag.treatment {
                Treatment::Honoured => {}
                Treatment::Accepted(why) => {
                    text.push_str(&format!(" No effect in this server: {why}."));
                }
                Treatment::Refused(why) => text.push_str(&format!(" Not supported: {why}.")),
            }
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::process::Command;

    fn names_in(help: &str) -> BTreeSet<String> {
        let lines = help.lines().filter_map(|line| line.strip_prefix("  --"));
        lines.filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
    }

    #[test]
    #[ignore = "needs upstream's etcd"]
    fn all_upstream_flags_exist_with_the_same_defaults() {
        let output = Command::new(holdfast_peers::peer("etcd-3.6")).arg("--help").output().unwrap();
        let theirs = String::from_utf8(output.stdout).unwrap();
        let names = names_in(&theirs);
        assert!(names.len() > 100, "{theirs}");
        let missing: Vec<&String> = names.iter().filter(|name| find(name).is_none()).collect();
        assert!(missing.is_empty(), "flags of upstream that are missing here: {missing:?}");
        let ours = names_in(&help());
        let extra: Vec<&String> = ours.difference(&names).collect();
        // Upstream leaves these two out of its help.
        assert_eq!(extra, ["config-file", "version"], "flags that upstream does not have");
        for line in theirs.lines().filter_map(|line| line.strip_prefix("  --")) {
            let Some((name, default)) = line.split_once(' ') else { continue };
            let default = default.trim_matches('\'');
            let known = find(name).unwrap().default;
            // Upstream's help words these defaults differently.
            let same =
                matches!(name, "data-dir" | "backend-batch-interval" | "max-concurrent-streams")
                    || known == default;
            assert!(same, "--{name}: {known:?} here, {default:?} there");
        }
    }

    #[test]
    fn flag_names_are_unique_and_aliases_exist() {
        let names: BTreeSet<&str> = all().iter().map(|flag| flag.name).collect();
        assert_eq!(names.len(), all().len());
        for flag in all() {
            assert!(flag.alias_of.is_none_or(|name| find(name).is_some()), "{}", flag.name);
            assert!(!flag.help.is_empty() || flag.kind == Kind::Nothing, "{}", flag.name);
        }
        assert_eq!(find("name").unwrap().variable(), "ETCD_NAME");
        assert_eq!(find("wal-dir").unwrap().variable(), "ETCD_WAL_DIR");
    }
}
