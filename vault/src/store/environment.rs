//! The variables that give the endpoints and credentials of stores. Values are never printed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

/// The beginnings of the names that count. Each is a family of its own.
const FAMILIES: [&str; 4] = ["AWS_", "AZURE_", "GOOGLE_", "REPLICA"];
/// The beginnings of the names that may hold a secret. Not all of `AZURE_` and `GOOGLE_`, because
/// other programs have settings there, such as GOOGLE_CHAT_WEBHOOK.
const SECRETS: [&str; 6] = [
    "AWS_",
    "AZURE_STORAGE_",
    "AZURE_CLIENT_SECRET",
    "AZURE_FABRIC_SESSION_TOKEN",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "GOOGLE_BEARER_TOKEN",
];

/// The store settings of a process: its variables, and the home directory with ~/.aws.
#[derive(Clone, Default)]
pub struct Environment {
    variables: BTreeMap<String, String>,
    pub(super) home: Option<PathBuf>,
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.variables.keys()).finish()
    }
}

impl Environment {
    /// The settings of this process.
    pub fn of_process() -> Environment {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Environment::new(variables, std::env::home_dir())
    }

    /// Uses these variables, except empty ones and those that concern no store.
    pub fn new(
        variables: impl IntoIterator<Item = (String, String)>,
        home: Option<PathBuf>,
    ) -> Environment {
        let variables = variables
            .into_iter()
            .map(|(name, value)| (name, value.trim().to_owned()))
            .filter(|(name, value)| family(name).is_some() && !value.is_empty());
        Environment { variables: variables.collect(), home }
    }

    /// Adds the variables of `other`, except those of a service for which there are some already:
    /// two accounts are never mixed.
    pub fn or(mut self, mut other: Environment) -> Environment {
        other
            .variables
            .retain(|name, _| self.variables.keys().all(|own| family(own) != family(name)));
        self.variables.append(&mut other.variables);
        self
    }

    /// The settings for replica `number`, from 1: only the variables that begin with `REPLICA1_`,
    /// without that beginning, if there are any.
    pub fn for_replica(self, number: usize) -> Environment {
        let prefix = format!("REPLICA{number}_");
        let own = self.variables.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(&prefix)?.to_owned(), value.clone()))
        });
        let own = Environment::new(own, self.home.clone());
        if own.variables.is_empty() { self } else { own }
    }

    /// Whether a variable of this name may hold a secret of the store or of a replica.
    pub fn may_hold_secret(name: &str) -> bool {
        let replica = name.strip_prefix("REPLICA");
        replica.is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
            || SECRETS.iter().any(|secret| name.starts_with(secret))
    }

    /// The variables of a family that object_store knows.
    pub(super) fn settings<K: FromStr>(&self, family: &str) -> impl Iterator<Item = (K, &String)> {
        let own = self.variables.iter().filter(move |(name, _)| name.starts_with(family));
        own.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }
}

fn family(name: &str) -> Option<&'static str> {
    FAMILIES.into_iter().find(|family| name.starts_with(family))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Environment {
        Environment::new(
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())),
            None,
        )
    }

    #[test]
    fn accounts_are_never_mixed() {
        let file = of(&[
            ("AWS_REGION", "file"),
            ("AZURE_CLIENT_ID", "file"),
            ("REPLICA2_AWS_REGION", "far"),
        ]);
        let all = of(&[("AWS_PROFILE", "own")]).or(file);
        assert_eq!((all.get("AWS_REGION"), all.get("AZURE_CLIENT_ID")), (None, Some("file")));
        assert_eq!(all.clone().for_replica(1).get("AWS_PROFILE"), Some("own"));
        let second = all.for_replica(2);
        assert_eq!((second.get("AWS_REGION"), second.get("AWS_PROFILE")), (Some("far"), None));
    }
}
