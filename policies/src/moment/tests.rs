//! Typed times, in zones with and without daylight saving time.

use super::*;
use proptest::prelude::*;

/// A Friday, 14:30:15.4 in Berlin.
const NOW: &str = "2026-12-18T13:30:15.4Z";

fn zone(name: &str) -> TimeZone {
    jiff::tz::TimeZoneDatabase::bundled().get(name).unwrap()
}

fn read_at(text: &str, now: &str, direction: Direction) -> Result<Moment, MomentError> {
    Moment::read(text, now.parse().unwrap(), &zone("Europe/Berlin"), direction)
}

fn back(text: &str) -> String {
    match read_at(text, NOW, Direction::Back) {
        Ok(moment) => moment.timestamp().to_string(),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn typed_times_are_read_as_local_time() {
    for (text, at) in [
        ("now", "2026-12-18T13:30:15.4Z"),
        ("2026-12-18 13:00", "2026-12-18T12:00:00Z"),
        ("  \"2026-12-18 13:00:07\"\n", "2026-12-18T12:00:07Z"),
        ("2026-12-18\u{a0}13:00", "2026-12-18T12:00:00Z"),
        ("2026-12-18T13:00", "2026-12-18T12:00:00Z"),
        ("2026-12-18T13:00:00.250", "2026-12-18T12:00:00.25Z"),
        ("2026-12-18 13:00:00,250", "2026-12-18T12:00:00.25Z"),
        ("2026-06-18 13:00", "2026-06-18T11:00:00Z"),
        ("2026/12/18 13:00:05", "2026-12-18T12:00:05Z"),
        ("18.12.2026 13:00", "2026-12-18T12:00:00Z"),
        ("18/12/2026 13:00", "2026-12-18T12:00:00Z"),
        ("12/12/2026", "2026-12-11T23:00:00Z"),
        ("2026-12-18", "2026-12-17T23:00:00Z"),
        ("2026-12-17 24:00", "2026-12-17T23:00:00Z"),
        ("13:00", "2026-12-18T12:00:00Z"),
        ("1pm", "2026-12-18T12:00:00Z"),
        ("1:15 PM", "2026-12-18T12:15:00Z"),
        ("noon", "2026-12-18T11:00:00Z"),
        ("today 12:00", "2026-12-18T11:00:00Z"),
        ("yesterday", "2026-12-17T13:30:15.4Z"),
        ("yesterday 15:00", "2026-12-17T14:00:00Z"),
        ("15:00 yesterday", "2026-12-17T14:00:00Z"),
        ("Yesterday at 3pm", "2026-12-17T14:00:00Z"),
        ("2h", "2026-12-18T11:30:15.4Z"),
        ("-2h", "2026-12-18T11:30:15.4Z"),
        ("2 hours ago", "2026-12-18T11:30:15.4Z"),
        ("an hour ago", "2026-12-18T12:30:15.4Z"),
        ("1 hour and 30 minutes ago", "2026-12-18T12:00:15.4Z"),
        ("1h30m", "2026-12-18T12:00:15.4Z"),
        ("3 days ago", "2026-12-15T13:30:15.4Z"),
        ("2 weeks", "2026-12-04T13:30:15.4Z"),
        ("monday 09:00", "2026-12-14T08:00:00Z"),
        ("friday 09:00", "2026-12-18T08:00:00Z"),
        ("friday 15:00", "2026-12-11T14:00:00Z"),
    ] {
        assert_eq!(back(text), at, "{text}");
    }
}

#[test]
fn times_printed_by_other_programs_are_read() {
    for (text, at) in [
        ("2026-12-18 12:00:05Z", "2026-12-18T12:00:05Z"),
        ("2026-12-18T12:00:05.123Z", "2026-12-18T12:00:05.123Z"),
        ("2026-12-18T12:00:05+05:30", "2026-12-18T06:30:05Z"),
        ("2026-12-18T12:00:05+01:00[Europe/Berlin]", "2026-12-18T11:00:05Z"),
        ("2026-12-18 12:00:05 -0500", "2026-12-18T17:00:05Z"),
        ("2026-12-18 12:00:05.1 +0000 UTC", "2026-12-18T12:00:05.1Z"),
        ("Fri Dec 18 12:00:05 CET 2026", "2026-12-18T11:00:05Z"),
        ("Fri Dec 18 12:00:05 UTC 2026", "2026-12-18T12:00:05Z"),
        ("Fri, 18 Dec 2026 12:00:05 +0000", "2026-12-18T12:00:05Z"),
        ("Fri 2026-12-18 12:00:05 CET", "2026-12-18T11:00:05Z"),
        ("Dec 18 12:00:05", "2026-12-18T11:00:05Z"),
        ("Dec 24 12:00", "2025-12-24T11:00:00Z"),
        ("2026-07-01 12:00 CEST", "2026-07-01T10:00:00Z"),
        ("2026-07-01 12:00 CET", "2026-07-01T11:00:00Z"),
        ("2026-12-18 12:00 America/New_York", "2026-12-18T17:00:00Z"),
        ("20261218T120005Z", "2026-12-18T12:00:05Z"),
        ("1797595205123", "2026-12-18T12:00:05.123Z"),
        ("@1797595205", "2026-12-18T12:00:05Z"),
    ] {
        assert_eq!(back(text), at, "{text}");
    }
}

#[test]
fn missing_day_means_the_last_or_the_next_one() {
    let night = "2026-12-18T00:30:00Z";
    let last = read_at("23:00", night, Direction::Back).unwrap();
    assert_eq!(last.timestamp().to_string(), "2026-12-17T22:00:00Z");
    assert!(last.notes[0].contains("using the most recent matching time, on 2026-12-17"));
    let next = read_at("01:00", night, Direction::Ahead).unwrap();
    assert_eq!(next.timestamp().to_string(), "2026-12-19T00:00:00Z");
    let ahead = |text| read_at(text, NOW, Direction::Ahead).unwrap().timestamp().to_string();
    assert_eq!(ahead("2h"), "2026-12-18T15:30:15.4Z");
    assert_eq!(ahead("in 30 days"), "2027-01-17T13:30:15.4Z");
    assert_eq!(ahead("2 hours ago"), "2026-12-18T11:30:15.4Z");
    // The list rounds the time of a snapshot up, so it may be slightly in the future.
    assert_eq!(back("14:30:16"), "2026-12-18T13:30:16Z");
    let future = read_at("2027-01-01 00:00", NOW, Direction::Back).unwrap();
    assert!(future.notes[0].contains("in the future"), "{:?}", future.notes);
}

#[test]
fn repeated_or_skipped_hour_is_reported_in_a_note() {
    let twice = read_at("2026-10-25 02:30", NOW, Direction::Back).unwrap();
    assert_eq!(twice.timestamp().to_string(), "2026-10-25T00:30:00Z");
    assert!(twice.notes[0].contains("`2026-10-25 02:30 +01:00`"), "{:?}", twice.notes);
    assert_eq!(back("2026-10-25 02:30 +01:00"), "2026-10-25T01:30:00Z");
    assert_eq!(back("2026-10-25 02:30 CET"), "2026-10-25T01:30:00Z");
    assert_eq!(back("2026-10-25 02:30 CEST"), "2026-10-25T00:30:00Z");
    let later = read_at("2026-10-25 02:30", "2026-10-01T00:00:00Z", Direction::Ahead).unwrap();
    assert_eq!(later.timestamp().to_string(), "2026-10-25T01:30:00Z");
    let never = read_at("2026-03-29 02:30", NOW, Direction::Back).unwrap();
    assert_eq!(never.timestamp().to_string(), "2026-03-29T01:30:00Z");
    assert!(never.notes[0].contains("did not exist"), "{:?}", never.notes);
    // "Yesterday" is a calendar day, also if it has 25 hours.
    let monday = read_at("yesterday", "2026-10-26T00:30:00Z", Direction::Back).unwrap();
    assert_eq!(monday.timestamp().to_string(), "2026-10-24T23:30:00Z");
}

#[test]
fn date_without_time_means_midnight_and_gives_a_note() {
    let date = read_at("2026-12-17", NOW, Direction::Back).unwrap();
    assert!(date.notes[0].contains("for the end of that day write 2026-12-18"), "{:?}", date.notes);
    assert_eq!(date.to_string(), "2026-12-17 00:00:00 +01:00 (2026-12-16 23:00:00Z)");
}

#[test]
fn ambiguous_and_invalid_times_are_refused_with_alternatives() {
    let refused = |text: &str| read_at(text, NOW, Direction::Back).unwrap_err().to_string();
    for text in ["01/02/2026", "01-02-2026 15:00"] {
        let error = refused(text);
        assert!(error.contains("write 2026-02-01 or 2026-01-02"), "{error}");
    }
    for (text, piece) in [
        ("", "is empty"),
        ("tea time", "`tea`"),
        ("15", "only the number"),
        ("25:00", "invalid time of day"),
        ("2026-02-30", "does not exist"),
        ("18/12/26", "four digits"),
        ("2026-12-18 15:00 IST", "`ist`"),
        ("Mon 2026-12-18 12:00", "is a Friday"),
        ("yesterday today", "two days"),
        ("2026-12-18 12:00 Europe/Atlantis", "unknown time zone"),
    ] {
        let error = refused(text);
        assert!(error.contains(piece), "{text}: {error}");
        assert!(error.contains("valid examples"), "{text}: {error}");
    }
    assert!(refused(&"9".repeat(5_000)).len() < 400);
}

#[test]
fn forms_shown_in_errors_are_accepted() {
    for direction in [Direction::Back, Direction::Ahead] {
        let error = read_at("soon", NOW, direction).unwrap_err().to_string();
        let forms = error.split("valid examples: ").nth(1).unwrap();
        let forms: Vec<&str> = forms.split(", ").map(|form| form.trim_matches('`')).collect();
        assert_eq!(forms.len(), 3);
        for form in forms {
            let at = read_at(form, NOW, direction).unwrap().timestamp();
            let now: Timestamp = NOW.parse().unwrap();
            assert_eq!(at > now, direction == Direction::Ahead, "{form}");
        }
    }
}

proptest! {
    /// Every printed time is read back as the same second, in every zone.
    #[test]
    fn printed_times_are_read_back(
        seconds in 0_i64..4_000_000_000,
        there in proptest::sample::select(vec![
            "UTC", "Europe/Berlin", "America/St_Johns", "Australia/Lord_Howe", "Asia/Kathmandu",
        ]),
    ) {
        let at = Timestamp::from_second(seconds).unwrap();
        let now = Timestamp::from_second(4_000_000_001).unwrap();
        let local = zone(there);
        let read = |text: &str| {
            Moment::read(text, now, &local, Direction::Back).map(|moment| moment.timestamp())
        };
        let zoned = at.to_zoned_datetime(local.clone());
        let shown = Moment { at: zoned.clone(), notes: vec![] }.to_string();
        prop_assert_eq!(read(shown.split(" (").next().unwrap()), Ok(at));
        for form in ["%Y-%m-%d %H:%M:%S %:z", "%a, %d %b %Y %H:%M:%S %z", "%FT%T%:z", "@%s"] {
            prop_assert_eq!(read(&zoned.strftime(form).to_string()), Ok(at));
        }
        let utc = at.to_zoned_datetime(TimeZone::UTC);
        prop_assert_eq!(read(&utc.strftime("%Y-%m-%d %H:%M:%SZ").to_string()), Ok(at));
        // Without an offset, the local time is the same, and so is the timestamp if that local time
        // is unique.
        let wall = Moment::read(&zoned.strftime("%F %T").to_string(), now, &local, Direction::Back);
        let wall = wall.unwrap();
        prop_assert_eq!(wall.at.datetime(), zoned.datetime());
        prop_assert!(wall.timestamp() == at || !wall.notes.is_empty());
    }

    #[test]
    fn random_text_never_panics(text in "[0-9:/+a-z., \\[\\]@é-]{0,40}", any in any::<String>()) {
        for text in [text, any] {
            for direction in [Direction::Back, Direction::Ahead] {
                let _ = read_at(&text, NOW, direction);
            }
        }
    }
}
