//! The Gregorian calendar, for any year that fits into 32 bits, and what formatting and parsing a time have in common.

pub(super) const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

const DAY_SECONDS: i64 = 86_400;

/// A time in UTC, with the fields of jq's array. `month`, `weekday` (Sunday) and `year_day` count from 0, and `day` from 1.
#[derive(Default)]
pub(super) struct Time {
    pub(super) year: i64,
    pub(super) month: i64,
    pub(super) day: i64,
    pub(super) hour: i64,
    pub(super) minute: i64,
    pub(super) second: i64,
    pub(super) weekday: i64,
    pub(super) year_day: i64,
}

impl Time {
    /// Returns the time at a number of seconds since 1970.
    pub(super) fn at(seconds: i64) -> Self {
        let days = seconds.div_euclid(DAY_SECONDS);
        let clock = seconds.rem_euclid(DAY_SECONDS);
        // 400 years have 146,097 days, so the estimate is off by at most one year.
        let estimate = 1970 + (days * 400).div_euclid(146_097);
        let year =
            (estimate..=estimate + 1).rfind(|&year| days_before(year, 0) <= days).unwrap_or(estimate - 1);
        let month = (1..12).rfind(|&month| days_before(year, month) <= days).unwrap_or(0);
        Self {
            year,
            month,
            day: days - days_before(year, month) + 1,
            hour: clock / 3600,
            minute: clock / 60 % 60,
            second: clock % 60,
            weekday: (days + 4).rem_euclid(7),
            year_day: days - days_before(year, 0),
        }
    }

    /// Returns the seconds since 1970. A field outside its range carries over, so January 32 is February 1.
    pub(super) fn seconds(&self) -> i64 {
        self.days() * DAY_SECONDS + self.hour * 3600 + self.minute * 60 + self.second
    }

    /// Returns the days since 1970.
    pub(super) fn days(&self) -> i64 {
        days_before(self.year + self.month.div_euclid(12), self.month.rem_euclid(12)) + self.day - 1
    }

    /// Returns the same time on a day that is `days` later.
    pub(super) fn after_days(&self, days: i64) -> Self {
        Self::at(self.seconds() + days * DAY_SECONDS)
    }
}

/// Returns the days from 1970 to the start of a month.
pub(super) fn days_before(year: i64, month: i64) -> i64 {
    let leap_days = |year: i64| year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let lengths = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let in_year: i64 = (0..month).zip(lengths).map(|(_, length)| length).sum();
    let last_february = if month < 2 { year - 1 } else { year };
    (year - 1970) * 365 + leap_days(last_february) - leap_days(1969) + in_year
}

/// Returns the format that a directive abbreviates.
pub(super) fn expansion(directive: char) -> Option<&'static str> {
    Some(match directive {
        'c' => "%a %b %e %H:%M:%S %Y",
        'D' | 'x' => "%m/%d/%y",
        'F' => "%Y-%m-%d",
        'r' => "%I:%M:%S %p",
        'R' => "%H:%M",
        'T' | 'X' => "%H:%M:%S",
        _ => return None,
    })
}

/// What follows a `%` in a format, such as `-d` or `10Y`.
pub(super) struct Directive<'f> {
    pub(super) flags: &'f str,
    pub(super) width: Option<u8>,
    pub(super) letter: char,
    /// The rest of the format.
    pub(super) rest: &'f str,
}

impl<'f> Directive<'f> {
    pub(super) fn parse(format: &'f str) -> Option<Self> {
        let (flags, rest) = format.split_at_checked(format.find(|flag| !"-_0^".contains(flag))?)?;
        let (width, rest) = rest.split_at_checked(rest.find(|digit: char| !digit.is_ascii_digit())?)?;
        let width = if width.is_empty() { None } else { Some(width.parse().ok()?) };
        let mut rest = rest.chars();
        Some(Self { flags, width, letter: rest.next()?, rest: rest.as_str() })
    }
}
