//! Changes single values in manifests, units and configuration files, and leaves all else in them
//! as the operator wrote it.

use crate::node::control_plane::files::{Files, Planned};
use crate::node::control_plane::layout::{Etcd, Layout};
use crate::node::control_plane::unit::OWN_UNITS;
use crate::recover::RecoverError;

/// Replaces an address or a name wherever it stands as a whole.
pub(crate) fn replace_word(text: &str, old: &str, new: &str) -> String {
    let is_part =
        |it: char| it.is_alphanumeric() || "._".contains(it) || it == '-' && !old.contains('.');
    let is_within = |it: char| is_part(it) || it == ':' && old.contains(':');
    let (mut out, mut done) = (String::new(), 0);
    for (at, _) in text.match_indices(old) {
        let rest = &text[at + old.len()..];
        if !text[..at].ends_with(is_within) && !rest.starts_with(is_within) {
            out.extend([&text[done..at], new]);
            done = at + old.len();
        }
    }
    out + &text[done..]
}

/// The text with a new value after each mention of a setting; `None` if there is none.
fn replace_value(text: &str, flag: &str, value: &str) -> Option<String> {
    let variable = format!("ETCD_{}=", flag.to_uppercase().replace('-', "_"));
    let mut has_found = false;
    let change = |line: &str| {
        let trimmed = line.trim_start();
        let field = format!("{flag}:");
        let marks = [format!("--{flag}="), format!("--{flag} "), variable.clone()];
        let start = match marks.iter().find_map(|mark| Some(line.find(mark)? + mark.len())) {
            _ if trimmed.starts_with(['#', ';']) => None,
            None if line.starts_with(&field) => Some(field.len()),
            start => start,
        };
        let Some(start) = start else { return line.to_owned() };
        let is_field = line[..start].ends_with(':');
        let rest = if is_field { line[start..].trim_start_matches(' ') } else { &line[start..] };
        let quote = rest.chars().next().filter(|it| "'\"".contains(*it)).map(String::from);
        let quote = quote.unwrap_or_default();
        let is_end = |it: char| it.is_whitespace() || "'\"\\".contains(it);
        let tail = rest[quote.len()..].trim_start_matches(|it| !is_end(it));
        has_found = true;
        format!("{}{}{quote}{value}{tail}", &line[..start], if is_field { " " } else { "" })
    };
    let changed: String = text.split_inclusive('\n').map(change).collect();
    has_found.then_some(changed)
}

/// Gives a setting of etcd this value, in the file that has it. A flag and a variable of one name
/// together are fatal to etcd, so a setting is added only if no file has it.
pub(crate) fn set(
    files: &mut Planned,
    host: &str,
    (flag, value): (&str, &str),
) -> Result<(), RecoverError> {
    let current = |files: &Planned| Layout::find(files, host).etcd;
    let has_value = |etcd: &Etcd| etcd.command.flag(flag) == Some(value);
    let Some(etcd) = current(files).filter(|etcd| !has_value(etcd)) else { return Ok(()) };
    let config_file = etcd.command.flag("config-file").filter(|_| etcd.unit.is_some());
    let is_own = |path: &&String| config_file.is_none_or(|file| *path == file);
    let mut has_found = false;
    for path in etcd.paths.iter().filter(is_own) {
        if let Some(text) = files.text(path).and_then(|it| replace_value(&it, flag, value)) {
            files.rewrite(path, text);
            has_found = true;
        }
    }
    if !has_found {
        add(files, &etcd, config_file, (flag, value));
    }
    if current(files).is_some_and(|etcd| has_value(&etcd)) {
        return Ok(());
    }
    Err(RecoverError::Unfit(format!(
        "cannot tell how to change etcd's setting {flag} in {}: set it to {value} by hand, and run \
         this again",
        etcd.paths.join(", ")
    )))
}

fn add(files: &mut Planned, etcd: &Etcd, config_file: Option<&str>, (flag, value): (&str, &str)) {
    let (path, text) = match (&etcd.unit, config_file) {
        (_, Some(path)) => {
            let text = files.text(path).unwrap_or_default();
            (path.to_owned(), format!("{}\n{flag}: {value}\n", text.trim_end()))
        }
        (Some(unit), None) => {
            let path = format!("{OWN_UNITS}/{unit}.service.d/holdfast-recover.conf");
            let text = files.text(&path).map_or("[Service]\n".to_owned(), |it| it.to_string());
            let name = flag.to_uppercase().replace('-', "_");
            (path, format!("{text}Environment=ETCD_{name}={value}\n"))
        }
        (None, None) => {
            let text = files.text(&etcd.paths[0]).unwrap_or_default();
            let with_flag = |line: &str| match line.split_once("--initial-advertise-peer-urls=") {
                Some((indent, _)) if indent.trim_end_matches(['"', '\'']).trim() == "-" => {
                    format!("{line}{}--{flag}={value}\n", indent.trim_end_matches(['"', '\'']))
                }
                _ => line.to_owned(),
            };
            (etcd.paths[0].clone(), text.split_inclusive('\n').map(with_flag).collect())
        }
    };
    files.rewrite(&path, text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_addresses_are_replaced() {
        let text = "a=https://10.0.0.1:2380,b=https://10.0.0.12:2380 110.0.0.1 host: 10.0.0.1\n";
        let changed = "a=https://10.9.9.9:2380,b=https://10.0.0.12:2380 110.0.0.1 host: 10.9.9.9\n";
        assert_eq!(replace_word(text, "10.0.0.1", "10.9.9.9"), changed);
        let text = "[fd00::1]:2380 fd00::1:2 fd00::1";
        assert_eq!(replace_word(text, "fd00::1", "fd00::9"), "[fd00::9]:2380 fd00::1:2 fd00::9");
    }

    #[test]
    fn a_value_is_replaced_in_each_form_of_file() {
        for form in [
            "    - --initial-cluster=VALUE\r\n    - --initial-cluster-state=new\r\n",
            "  - \"--initial-cluster=VALUE\"\n",
            "ExecStart=etcd \\\n --initial-cluster VALUE \\\n --initial-cluster-token t\n",
            "Environment=\"ETCD_INITIAL_CLUSTER=VALUE\" A=b\n",
            "# ETCD_INITIAL_CLUSTER=kept\nETCD_INITIAL_CLUSTER='VALUE'",
            "initial-cluster: VALUE # why\ninitial-cluster-state: new\n",
        ] {
            let old = form.replace("VALUE", "a=http://a:1,b=http://[::1]:2");
            let new = replace_value(&old, "initial-cluster", "c=http://c:3");
            assert_eq!(new, Some(form.replace("VALUE", "c=http://c:3")));
        }
        assert_eq!(replace_value("--initial-cluster-state=new", "initial-cluster", "x"), None);
    }
}
