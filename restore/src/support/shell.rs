//! Quotes commands that people paste into a shell.

use std::fmt::Write as _;

/// A command line, quoted for a shell.
pub fn shell_line(command: &[String]) -> String {
    Vec::from_iter(command.iter().map(|word| quote(word))).join(" ")
}

fn quote(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=,@%+".contains(&byte);
    // For zsh, `=ls` is the path of a program.
    if !word.is_empty() && !word.starts_with('=') && word.bytes().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

/// A key as one word of a shell. What is not printable text is written as `$'\xff'`.
pub fn shell_word(key: &[u8]) -> String {
    if let Some(text) =
        std::str::from_utf8(key).ok().filter(|text| !text.contains(char::is_control))
    {
        return quote(text);
    }
    let mut word = "$'".to_owned();
    for byte in key {
        match byte.is_ascii_alphanumeric() || b"/-_.".contains(byte) {
            true => word.push(char::from(*byte)),
            false => _ = write!(word, "\\x{byte:02x}"),
        }
    }
    word + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_reads_a_word_as_the_same_bytes() {
        let all = Vec::from_iter(1..=u8::MAX);
        for key in [&b"it's \"$(true)\""[..], b"/et[c]", b"a\nb", b"~", &all] {
            let line = format!("printf %s {}", shell_word(key));
            let output = std::process::Command::new("bash").args(["-c", &line]).output().unwrap();
            assert_eq!(output.stdout, key);
        }
    }
}
