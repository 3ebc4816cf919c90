//! Files as editors save them, and the limits.

use super::*;
use proptest::prelude::*;

const TEXT: &str = "name: Zürich 🗻\nkeys:\n  - one\n";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

fn refusal(bytes: &[u8]) -> DocumentError {
    read_document(bytes).and_then(Document::alone).err().expect("the file is refused")
}

#[test]
fn all_supported_encodings_give_the_same_text() {
    let windows = TEXT.replace('\n', "\r\n");
    let mark = |text: &str| format!("\u{feff}{text}");
    let ways = [
        TEXT.as_bytes().to_vec(),
        mark(TEXT).into_bytes(),
        mark(&windows).into_bytes(),
        TEXT.replace('\n', "\r").into_bytes(),
        utf16(&mark(&windows), u16::to_le_bytes),
        utf16(&mark(TEXT), u16::to_be_bytes),
    ];
    for bytes in ways {
        assert_eq!(read_document(&bytes).unwrap().text(), TEXT, "{bytes:?}");
    }
    assert_eq!(read_document(b"").unwrap().text(), "");
}

#[test]
fn other_encodings_are_refused_with_their_line() {
    let utf32: Vec<u8> = TEXT.chars().flat_map(|c| (c as u32).to_be_bytes()).collect();
    for (bytes, line) in [
        (b"a: b\nname: Z\xfcrich\n".to_vec(), 2),
        (utf32, 1),
        (utf16(TEXT, u16::to_le_bytes), 1),
        (b"\x1f\x8b\x08\0\0".to_vec(), 1),
        (b"\xff\xfea\0b".to_vec(), 1),
    ] {
        assert_eq!(refusal(&bytes), DocumentError::Encoding { line });
    }
    let long = vec![b'a'; usize::try_from(LONGEST_BYTES).unwrap() + 1];
    assert_eq!(refusal(&long), DocumentError::TooLong);
}

#[test]
fn what_would_slow_the_parser_is_refused_before_it_runs() {
    for opening in ["[", "{a: ", "[ # ]\n", "[\"]\","] {
        let error = refusal(opening.repeat(100_000).as_bytes()).to_string();
        assert!(error.contains("opening brackets"), "{opening}: {error}");
    }
    assert!(read_document(format!("a: [{}]", "[1], {b: 2}, ".repeat(1000)).as_bytes()).is_ok());
    for start in ["%TAG ", "%TAG  ", "%TAG\t", "# a\r%TAG ", "# a\u{2028}%TAG ", "# a\u{85}%TAG "] {
        let text = format!("{start}!a! x\n---\na: !a!b c\n");
        assert!(refusal(text.as_bytes()).to_string().contains("%TAG"), "{start:?}");
    }
    assert!(read_document(b"# see %TAG !a!\na: 1\n").is_ok());
}

#[test]
fn parser_errors_are_explained() {
    for (text, line, says) in [
        ("a:\n\tb: 1\n", Some(2), "not tabs"),
        ("a:\n  b: 1\n\tc: 1\n", Some(3), "not tabs"),
        ("a: b: c\n", Some(1), "mapping values are not allowed"),
        ("a: [1, 2\nb: 3\n", Some(2), "expected ',' or ']'"),
        ("a: [*x]\n", Some(1), "unknown anchor"),
        ("a:\n   b: 1\n  c: 2\n", Some(3), "did not find expected key"),
        ("a: 1\n---\nb: 2\n", None, "several documents"),
        ("a: 1\u{7}\n", None, "control character"),
        ("a: !b\n", None, "begins with ! needs quotes"),
        ("a: &a 1\nb: {<<: *a}\n", None, "<< merges a mapping"),
        ("[a]: 1\n", None, "the name of a field"),
        ("a: &a [*a]\n", None, "nested too deeply"),
    ] {
        let error = refusal(text.as_bytes());
        assert!(error.to_string().contains(says), "{text:?}: {error}");
        assert!(line.is_none() || error.line() == line, "{text:?}: {error:?}");
    }
}

#[test]
fn refusals_quote_nothing_of_the_file() {
    let values = ["!!int s3cr3t", "!s3cr3t", "*s3cr3t", "'s3cr3t", "[s3cr3t", "{<<: s3cr3t}"];
    for value in values.into_iter().chain(["!s3cr3t!a b", "\"\\s3cr3t\"", "&s3cr3t [*s3cr3t]"]) {
        let error = refusal(format!("s3cr3t: {value}\n").as_bytes());
        assert!(!error.to_string().contains("s3cr3t"), "{value}: {error}");
    }
}

#[test]
fn aliases_that_multiply_are_refused() {
    let long_text = format!("a: &a {}\nb: [{}]\n", "x".repeat(50_000), "*a,".repeat(20_000));
    let wide_list = format!("a: &a [{}]\nb: [{}]\n", "1,".repeat(25_000), "*a,".repeat(15_000));
    let levels: String =
        (1..12).map(|n| format!("l{n}: &l{n} [{}]\n", format!("*l{},", n - 1).repeat(9))).collect();
    for text in [long_text, wide_list, format!("l0: &l0 x\n{levels}")] {
        let error = refusal(text.as_bytes()).to_string();
        assert!(error.contains("aliases"), "{error}");
    }
}

#[test]
fn merged_entries_stand_at_the_merge_key() {
    let text = "one: &one {a: 1, b: 1, c: 1}\ntwo: &two {a: 2, d: 2}\n\
        both:\n  b: 3\n  <<: [*one, *two]\n  c: 3\n";
    let document = read_document(text.as_bytes()).unwrap();
    let both = document.root.field("both");
    assert_eq!(
        ["a", "b", "c", "d"].map(|key| both.field(key).scalar().unwrap()),
        ["1", "1", "3", "2"]
    );
    let Node::Map(entries) = both else { panic!("not a mapping") };
    let place = |entry: &Entry| document.locate(&[Step::Value(2), entry.value_step]).unwrap();
    assert_eq!([place(&entries[1]), place(&entries[6])], [(5, 3), (6, 6)]);
}

#[test]
fn only_documents_with_content_count_as_further_ones() {
    for (end, has_content) in
        [("---\n", false), ("...\n", false), ("---\n# c\n---\n", false), ("---\nb: [\n", true)]
    {
        let document = read_document(format!("---\na: 1e3\n{end}").as_bytes()).unwrap();
        assert_eq!(document.root.field("a").scalar(), Some("1000"));
        assert_eq!(document.has_further_content, has_content, "{end:?}");
    }
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = read_document(&bytes);
    }
}
