//! Files as editors save them, and bracket depths compared with the YAML parser's.

use super::brackets::line_of_excess;
use super::*;
use proptest::prelude::*;
use serde_yaml::Value;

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
        utf16(TEXT, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
    ];
    for bytes in ways {
        assert_eq!(read_document(&bytes).unwrap().text(), TEXT, "{bytes:?}");
    }
    assert_eq!(read_document(b"").unwrap().text(), "");
}

#[test]
fn other_encodings_are_refused_by_name_and_line() {
    let utf32: Vec<u8> = TEXT.chars().flat_map(|c| (c as u32).to_be_bytes()).collect();
    for (bytes, says, line) in [
        (b"a: b\nname: Z\xfcrich\n".to_vec(), "Windows-1252", Some(2)),
        (utf32, "UTF-32", None),
        (b"\x1f\x8b\x08\0\0".to_vec(), "gzip", None),
        (b"\xff\xfea\0b".to_vec(), "damaged UTF-16", None),
        (b"abc: \0\0".to_vec(), "binary", None),
    ] {
        let error = refusal(&bytes);
        assert!(error.to_string().contains(says), "{error}");
        assert_eq!(error.line(), line, "{error}");
    }
    let long = vec![b'a'; usize::try_from(LONGEST_BYTES).unwrap() + 1];
    assert_eq!(refusal(&long), DocumentError::TooLong);
}

#[test]
fn unclosed_brackets_are_refused_with_their_line() {
    let count = 50_000;
    for opening in ["[", "{a: ", "[{\"a\":", "- [", "[ # ]\n", "{? ", "'x': [", "- a: {b: [it's, "]
    {
        let text = format!("first: line\n{}", opening.repeat(count));
        assert!(
            matches!(read_document(text.as_bytes()), Err(DocumentError::TooDeep { .. })),
            "{opening}"
        );
    }
    let error = refusal(format!("a:\n- {}", "[".repeat(101)).as_bytes());
    assert_eq!(error, DocumentError::TooDeep { line: 2 });
}

#[test]
fn limits_hold_with_any_line_end_and_for_tag_directives() {
    for end in ['\u{85}', '\u{2028}', '\u{2029}'] {
        let error = refusal(format!("#{end}a: {}", "[".repeat(101)).as_bytes());
        assert_eq!(error, DocumentError::TooDeep { line: 2 });
    }
    let tagged = |length| format!("%TAG !a! {}\n---\na: !a!b c\nd: !e f\n", "x".repeat(length));
    assert!(refusal(tagged(200).as_bytes()).to_string().contains("%TAG"));
    let root = read_document(tagged(9).as_bytes()).unwrap().root;
    assert_eq!([root.field("a").scalar(), root.field("d").scalar()], [Some("c"), Some("f")]);
}

#[test]
fn brackets_within_text_do_not_count() {
    let many = "[{".repeat(200);
    for text in [
        format!("a: x{many}\nb: [1]\n"),
        format!("a: \"\\\"{many}\"\nb: '''{many}'\n"),
        format!("a: 1 # {many}\n# {many}\n"),
        format!("a: |\n  {many}\n\n    {many}\nb: 1\n"),
        format!("- k: >-\n    {many}\n  other: [1]\n"),
        format!("a: first\n  {many}\nb: 2\n"),
        format!("a: [{}]\n", "[1], {b: 2}, ".repeat(5_000)),
    ] {
        assert!(serde_yaml::from_str::<Value>(&text).is_ok(), "{text}");
        assert!(read_document(text.as_bytes()).is_ok(), "{text}");
    }
}

#[test]
fn tab_indentation_is_found() {
    assert_eq!(tab_indentation("a:\n \t\n\t# b\n  \tb: 1\n"), Some(4));
    assert_eq!(tab_indentation("a: 1\t# x\nb:\t2\n"), None);
}

#[test]
fn parser_errors_are_explained() {
    for (text, line, says) in [
        ("a:\n\tb: 1\n", Some(2), "with a tab"),
        ("a:\n  b: 1\n\tc: 1\n", Some(3), "with a tab"),
        ("a: b: c\n", None, "unexpected colon"),
        ("a: [1, 2\nb: 3\n", None, "a comma is missing here, or a bracket"),
        ("a: [", None, "a bracket that was opened is not closed"),
        ("a: 'b\n", None, "a quote that was opened is not closed"),
        ("a: *.*\n", None, "needs quotes"),
        ("a: [*x]\n", None, "needs quotes"),
        ("a: @b\n", None, "needs quotes"),
        ("a: \"C:\\keys\"\n", None, "use single quotes"),
        ("a:\n   b: 1\n  c: 2\n", None, "the indentation does not match"),
        ("- a\nb: 1\n", None, "the indentation does not match"),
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
fn aliases_that_multiply_are_refused() {
    let long_text = format!("a: &a {}\nb: [{}]\n", "x".repeat(50_000), "*a,".repeat(20_000));
    let wide_list = format!("a: &a [{}]\nb: [{}]\n", "1,".repeat(25_000), "*a,".repeat(15_000));
    let levels: String =
        (1..12).map(|n| format!("l{n}: &l{n} [{}]\n", format!("*l{},", n - 1).repeat(9))).collect();
    for text in [long_text, wide_list, format!("l0: &l0 x\n{levels}")] {
        let error = refusal(text.as_bytes()).to_string();
        assert!(error.contains("aliases written out"), "{error}");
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

fn depth(value: &Value) -> usize {
    match value {
        Value::Sequence(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Mapping(map) => {
            1 + map.iter().map(|(key, value)| depth(key).max(depth(value))).max().unwrap_or(0)
        }
        Value::Tagged(tagged) => depth(&tagged.value),
        _ => 0,
    }
}

/// Pieces of a flow document. The test closes the brackets that are left open.
fn pieces() -> impl Strategy<Value = Vec<&'static str>> {
    let pieces = vec![
        "[",
        "[",
        "[",
        "]",
        ", ",
        ", ",
        "a",
        "it's",
        "\"]\"",
        "'[''['",
        "\"\\\"[\"",
        " # ]\n",
        "\n  ",
        " ",
        "-1",
        "b#[",
        "\"{\"",
        "x:y",
        "|",
        "!t ",
        "<]",
    ];
    proptest::collection::vec(proptest::sample::select(pieces), 0..24)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    /// Exactly the documents that the parser reads as deeper than a limit are refused.
    #[test]
    fn bracket_depth_matches_the_parser(pieces in pieces()) {
        let mut text = format!("[{}", pieces.concat());
        for _ in 0..30 {
            if let Ok(value) = serde_yaml::from_str::<Value>(&text) {
                let found = depth(&value);
                prop_assert!(line_of_excess(&text, found).is_none(), "{found}: {text}");
                prop_assert!(line_of_excess(&text, found - 1).is_some(), "{found}: {text}");
                break;
            }
            text.push(']');
        }
    }

    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = read_document(&bytes);
    }
}
