//! Tests of parsing and printing addresses: a printed address is parsed as the same place.

use super::*;
use proptest::prelude::*;

fn read(text: &str) -> Result<Address, String> {
    read_bytes(text.as_bytes())
}

fn read_bytes(text: &[u8]) -> Result<Address, String> {
    let home = |user: &str| match user {
        "" => Some(PathBuf::from("/root")),
        "etcd" => Some(PathBuf::from("/var/lib/etcd")),
        _ => None,
    };
    let around = PathContext { folder: Path::new("/work/here"), home: &home };
    parse(OsStr::from_bytes(text), &around)
}

#[test]
/// Without the encoding of `%`, a printed address with a `%` would name another directory, and a
/// space in a prefix would become a literal `%20`.
fn addresses_are_read_and_printed() {
    for (text, printed) in [
        ("/a/b", "file:///a/b"),
        ("/a//b/./c/", "file:///a/b/c"),
        ("backup", "file:///work/here/backup"),
        ("./s3:/backups/prod", "file:///work/here/s3:/backups/prod"),
        ("../up", "file:///work/here/../up"),
        ("a/b:c", "file:///work/here/a/b:c"),
        ("~", "file:///root"),
        ("~/backup", "file:///root/backup"),
        ("~//backup", "file:///root/backup"),
        ("~etcd/backup", "file:///var/lib/etcd/backup"),
        ("a~/b", "file:///work/here/a~/b"),
        ("file:///a/b", "file:///a/b"),
        ("file://localhost/a/b", "file:///a/b"),
        (" file:///a/b\n", "file:///a/b"),
        ("file:///my%20etcd/é", "file:///my%20etcd/é"),
        ("/my etcd/é", "file:///my%20etcd/é"),
        ("/a%20b", "file:///a%2520b"),
        ("/100%", "file:///100%25"),
        ("/a?b#c+d", "file:///a%3Fb%23c+d"),
        ("s3://bucket", "s3://bucket"),
        ("s3://bucket/x/y/", "s3://bucket/x/y"),
        ("s3://bucket/my etcd/é", "s3://bucket/my%20etcd/é"),
        ("s3://bucket/my%20etcd/%C3%A9", "s3://bucket/my%20etcd/é"),
        ("s3://My_bucket.2/a+b", "s3://My_bucket.2/a+b"),
    ] {
        let address = read(text).unwrap_or_else(|why| panic!("{text}: {why}"));
        assert_eq!(address.to_string(), printed, "{text}");
        assert_eq!(read(printed).unwrap(), address, "{printed}");
    }
}

#[test]
fn errors_suggest_the_intended_address() {
    for (text, words) in [
        ("", "expected a path"),
        ("s3:/backups/prod", "written s3://backups/prod. "),
        ("s3:backups/prod", "written s3://backups/prod. "),
        ("S3://backups/prod", "written s3://backups/prod. "),
        ("s3a://backups/prod", "written s3://backups/prod. "),
        ("s3//backups/prod", "s3://backups/prod"),
        ("s3:///backups/prod", "s3://backups/prod"),
        (
            "s3:minio.example.com:9000/backups/prod",
            "s3://backups/prod with AWS_ENDPOINT_URL=https://minio.example.com:9000. ",
        ),
        (
            "s3:http://localhost:9000/backups",
            "s3://backups with AWS_ENDPOINT_URL=http://localhost:9000. ",
        ),
        ("s3://minio:9000/backups", "s3://backups with AWS_ENDPOINT_URL=https://minio:9000"),
        ("s3:s3.amazonaws.com/backups/prod", "written s3://backups/prod. "),
        (
            "https://backups.s3.eu-west-1.amazonaws.com/prod",
            "s3://backups/prod, with AWS_REGION=eu-west-1. ",
        ),
        (
            "https://s3.eu-west-1.amazonaws.com/backups/prod?X-Amz-Signature=secret",
            "s3://backups/prod, with AWS_REGION=eu-west-1. ",
        ),
        ("file:/srv/backup", "file:///srv/backup or /srv/backup. "),
        ("file:backup", "written ./backup or"),
        ("file://srv/backup", "file:///srv/backup"),
        ("FILE:///srv/backup", "file:///srv/backup"),
        ("file:///srv/a#b", "%23"),
        ("sftp:user@host:/backup", "/mnt/backup"),
        ("backup@host:/srv/backup", "/mnt/backup"),
        ("nas:/export/backup", "/mnt/backup"),
        ("rest:https://host/prod", "/mnt/backup"),
        ("b2:backups:prod", "s3://backups/prod with AWS_ENDPOINT_URL=https://s3.REGION"),
        (r"C:\backup\etcd", "/mnt/c/backup/etcd"),
        ("azure:c:/p", "az://container/prefix"),
        ("gs:c:/p", "gs://bucket/prefix"),
        ("az://c/p?sig=x", "AZURE_*"),
        ("xyz://c/p", "not a known scheme"),
        ("prod:2026", "in front: ./prod:2026"),
        ("\"s3://backups/prod\"", "quotation marks"),
        ("'/srv/backup'", "quotation marks"),
        (" /srv/backup", "begins with a space"),
        ("/srv/backup\r", "file:///srv/backup%0D"),
        ("~nobody-here/x", "./~nobody-here"),
        ("s3://key:secret@bucket/p", "credentials"),
        ("s3://bucket/p?x=1", "credentials or options"),
        ("s3://", "bucket"),
        ("s3://$BUCKET/p", "cannot contain '$'"),
        ("s3://bucket/a%25b", "cannot contain '%'"),
        ("s3://bucket/a%3Fb", "cannot contain '?'"),
        ("s3://bucket/a#b", "cannot contain '#'"),
        ("s3://bucket/a%7Fb", "use letters"),
        ("s3://bucket/a%FFb", "use letters"),
        ("s3://bucket/a//b", "use letters"),
        ("s3://bucket/a/../b", "use letters"),
    ] {
        let why = read(text).unwrap_err();
        assert!(why.contains(words), "{text}: {why}");
        assert!(!why.contains("secret"), "{text}: {why}");
    }
    assert!(read_bytes(b"file:///a\xff").unwrap_err().contains("%xx"));
}

#[test]
fn credentials_in_foreign_addresses_are_not_repeated() {
    for text in [
        "s3:https://key:secret@minio.example.com/backups",
        "https://key:secret@minio.example.com/backups?token=secret",
        "s3:key:secret@backups/prod",
        "rest:https://user:secret@host/prod",
        "sftp://user:secret@host/prod",
        "user:secret@host:/prod",
    ] {
        let why = read(text).unwrap_err();
        assert!(!why.contains("secret"), "{text}: {why}");
    }
}

/// A folder's name: any bytes except a slash and zero.
fn name() -> impl Strategy<Value = Vec<u8>> {
    let odd = prop::sample::select(b"%?#:~ \\\"'$&+*.@=\xc3\xa9\xff\n".to_vec());
    let byte = prop_oneof![odd, 1u8..=255].prop_map(|byte| if byte == b'/' { b'-' } else { byte });
    prop::collection::vec(byte, 1..12)
}

proptest! {
    #[test]
    fn a_printed_address_is_read_as_the_same_folder(
        names in prop::collection::vec(name(), 1..4)
    ) {
        let mut path = PathBuf::from("/");
        path.extend(names.iter().map(|name| OsStr::from_bytes(name)));
        let address = Address::Local(normalized(&path));
        let printed = address.to_string();
        prop_assert_eq!(read(&printed).unwrap(), address);
        // It is a single word for a shell.
        prop_assert!(!printed.chars().any(|one| one.is_whitespace() || one.is_control()));
        prop_assert!(!printed.contains(['$', '"', '\'', '`', '&', ';', '*', '?', '#']));
    }

    #[test]
    fn every_character_of_a_path_is_literal(name in name(), absolute: bool) {
        let start: &[u8] = if absolute { b"/srv/" } else { b"./" };
        let folder = Path::new(if absolute { "/srv" } else { "/work/here" });
        let meant = Address::Local(normalized(&folder.join(OsStr::from_bytes(&name))));
        match read_bytes(&[start, &name].concat()) {
            Ok(address) => prop_assert_eq!(address, meant),
            // The error says how to write the address of such a folder.
            Err(why) => {
                let shown = String::from_utf8_lossy(&name).into_owned();
                prop_assert!(shown.chars().any(char::is_control), "{}", why);
                prop_assert!(why.contains(&meant.to_string()), "{}", why);
            }
        }
    }

    #[test]
    fn prefixes_round_trip_through_printing(
        prefix in "[a-zA-Z0-9é+=,@~ $&'()*;!-]{1,20}(/[a-z ]{1,9}){0,2}"
    ) {
        let address = Address::Bucket { service: Service::S3, bucket: "backups".to_owned(), prefix };
        prop_assert_eq!(read(&address.to_string()).unwrap(), address);
    }

    #[test]
    fn text_with_a_colon_before_its_first_slash_is_never_a_folder(
        text in "[a-zA-Z0-9@.]{1,9}:[ -~]{0,20}"
    ) {
        if let Ok(address) = read(&text) {
            let is_url = text.starts_with("file:///") || text.starts_with("s3://");
            prop_assert!(is_url, "{} became {}", text, address);
        }
    }
}
