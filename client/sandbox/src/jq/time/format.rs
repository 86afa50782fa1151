//! Formats a time for `strftime`.

use super::calendar::{self, Directive, MONTHS, Time, WEEKDAYS};

/// Returns `None` if the format has an unknown directive.
pub(super) fn format(time: &Time, mut format: &str, zone: &str) -> Option<String> {
    let mut text = String::new();
    while let Some((literal, rest)) = format.split_once('%') {
        let directive = Directive::parse(rest)?;
        text += literal;
        text += &field(time, &directive, zone)?;
        format = directive.rest;
    }
    Some(text + format)
}

fn field(time: &Time, directive: &Directive, zone: &str) -> Option<String> {
    let padding = directive.flags.chars().rfind(|&flag| flag != '^');
    let width = usize::from(directive.width.unwrap_or(0));
    if let Some((number, digits)) = number(time, directive.letter) {
        let default = if "ekls".contains(directive.letter) { '_' } else { '0' };
        return Some(match padding.unwrap_or(default) {
            '-' => format!("{number:width$}"),
            '_' => format!("{number:0$}", width.max(digits)),
            _ => format!("{number:00$}", width.max(digits)),
        });
    }
    let text = match calendar::expansion(directive.letter) {
        Some(expanded) => format(time, expanded, zone)?,
        None if directive.letter == 'z' && padding.is_none() && width == 0 => "+0000".into(),
        None => word(time, directive.letter, zone)?.into(),
    };
    let text =
        if directive.flags.contains('^') && directive.letter != 'P' { text.to_uppercase() } else { text };
    Some(if padding == Some('0') { format!("{text:0>width$}") } else { format!("{text:>width$}") })
}

/// Returns a numeric field and its usual number of digits.
fn number(time: &Time, letter: char) -> Option<(i64, usize)> {
    let days_since_monday = (time.weekday + 6) % 7;
    // An ISO week belongs to the year of its Thursday.
    let thursday = || time.after_days(3 - days_since_monday);
    Some(match letter {
        'Y' => (time.year, 1),
        'C' => (time.year.div_euclid(100), 1),
        'y' => (time.year.rem_euclid(100), 2),
        'G' => (thursday().year, 1),
        'g' => (thursday().year.rem_euclid(100), 2),
        'V' => (thursday().year_day / 7 + 1, 2),
        'U' => ((time.year_day + 7 - time.weekday) / 7, 2),
        'W' => ((time.year_day + 7 - days_since_monday) / 7, 2),
        'm' => (time.month + 1, 2),
        'd' | 'e' => (time.day, 2),
        'j' => (time.year_day + 1, 3),
        'u' => (days_since_monday + 1, 1),
        'w' => (time.weekday, 1),
        'H' | 'k' => (time.hour, 2),
        'I' | 'l' => ((time.hour + 11) % 12 + 1, 2),
        'M' => (time.minute, 2),
        'S' => (time.second, 2),
        's' => (time.seconds(), 1),
        _ => return None,
    })
}

fn word<'a>(time: &Time, letter: char, zone: &'a str) -> Option<&'a str> {
    let weekday = WEEKDAYS.get(usize::try_from(time.weekday).ok()?)?;
    let month = MONTHS.get(usize::try_from(time.month).ok()?)?;
    Some(match letter {
        'A' => weekday,
        'a' => weekday.get(..3)?,
        'B' => month,
        'b' | 'h' => month.get(..3)?,
        'p' if time.hour < 12 => "AM",
        'p' => "PM",
        'P' if time.hour < 12 => "am",
        'P' => "pm",
        'Z' => zone,
        'n' => "\n",
        't' => "\t",
        '%' => "%",
        _ => return None,
    })
}
