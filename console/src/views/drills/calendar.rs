//! Lays out a month in weeks that begin on Monday.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use holdfast_restore::drill::{Day, DayResult};
use jiff::civil::Date;

pub(super) struct Calendar {
    pub(super) title: String,
    /// The neighbouring months, as in the query.
    pub(super) previous: Option<String>,
    pub(super) next: Option<String>,
    pub(super) cells: Vec<Cell>,
    pub(super) legend: BTreeSet<DayResult>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cell {
    OtherMonth,
    Judged(Day),
    Future(i8),
}

impl Calendar {
    /// The month that begins with `first`. Its links do not lead away from the vault's `lifetime`.
    pub(super) fn new(first: Date, days: &[Day], lifetime: &RangeInclusive<Date>) -> Calendar {
        let before = first.weekday().to_monday_zero_offset().unsigned_abs();
        let mut cells = vec![Cell::OtherMonth; before.into()];
        cells.extend(days.iter().copied().map(Cell::Judged));
        cells.extend((1..=first.days_in_month()).skip(days.len()).map(Cell::Future));
        let (previous, next) = (first.yesterday().ok(), first.last_of_month().tomorrow().ok());
        let month = |date: Date| date.strftime("%Y-%m").to_string();
        Calendar {
            title: first.strftime("%B %Y").to_string(),
            previous: previous.filter(|date| date >= lifetime.start()).map(month),
            next: next.filter(|date| date <= lifetime.end()).map(month),
            cells,
            legend: days.iter().map(|day| day.result).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::civil::date;

    #[test]
    fn a_month_begins_on_its_weekday_and_links_only_to_those_of_the_vault() {
        let friday = Day { date: date(2027, 1, 1), result: DayResult::Missed, drills: 0 };
        let lifetime = date(2026, 12, 31)..=friday.date;
        let january = Calendar::new(friday.date, &[friday], &lifetime);
        assert_eq!(january.cells[3..6], [Cell::OtherMonth, Cell::Judged(friday), Cell::Future(2)]);
        assert_eq!((january.previous, january.next), (Some("2026-12".into()), None));
        let december = Calendar::new(date(2026, 12, 1), &[], &lifetime);
        assert_eq!((december.previous, december.next), (None, Some("2027-01".into())));
    }
}
