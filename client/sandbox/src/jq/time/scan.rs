//! Parses a time for `strptime`. As in jq, `%z` and `%Z` are read but not applied.

use super::calendar::{self, Directive, MONTHS, Time, WEEKDAYS};
use std::ops::RangeInclusive;

/// Why a time cannot be parsed.
pub(super) enum Failure {
    Mismatch,
    UnknownDirective,
}

/// Returns the time, and the rest of the text, which is empty or starts with a space.
pub(super) fn scan<'t>(text: &'t str, format: &str) -> Result<(Time, &'t str), Failure> {
    // jq yields this weekday and this day of the year if the text does not determine them.
    let time = Time { year: 1900, weekday: 8, year_day: 367, ..Time::default() };
    let mut scanner = Scanner { rest: text, time, seen: String::new(), is_afternoon: false };
    scanner.format(format)?;
    let rest = scanner.rest;
    if rest.is_empty() || rest.starts_with(is_space) {
        Ok((scanner.finish(), rest))
    } else {
        Err(Failure::Mismatch)
    }
}

fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}

struct Scanner<'t> {
    rest: &'t str,
    time: Time,
    /// The letters of the directives so far.
    seen: String,
    is_afternoon: bool,
}

impl Scanner<'_> {
    fn format(&mut self, format: &str) -> Result<(), Failure> {
        let mut characters = format.chars();
        while let Some(character) = characters.next() {
            if character == '%' {
                let directive = Directive::parse(characters.as_str()).ok_or(Failure::UnknownDirective)?;
                characters = directive.rest.chars();
                self.directive(directive.letter)?;
            } else if is_space(character) {
                self.skip_spaces();
            } else {
                self.rest = self.rest.strip_prefix(character).ok_or(Failure::Mismatch)?;
            }
        }
        Ok(())
    }

    fn directive(&mut self, letter: char) -> Result<(), Failure> {
        self.seen.push(letter);
        match letter {
            'Y' => self.time.year = self.number(0..=9999)?,
            'y' => self.time.year = 1969 + (self.number(0..=99)? + 31) % 100,
            'm' => self.time.month = self.number(1..=12)? - 1,
            'B' | 'b' | 'h' => self.time.month = self.name(&MONTHS)?,
            'd' | 'e' => self.time.day = self.number(1..=31)?,
            'j' => self.time.year_day = self.number(1..=366)? - 1,
            'A' | 'a' => self.time.weekday = self.name(&WEEKDAYS)?,
            'u' => self.time.weekday = self.number(1..=7)? % 7,
            'w' => self.time.weekday = self.number(0..=6)?,
            'H' | 'k' => self.time.hour = self.number(0..=23)?,
            'I' | 'l' => self.time.hour = self.number(1..=12)? % 12,
            'p' => self.is_afternoon = self.name(&["AM", "PM"])? == 1,
            'M' => self.time.minute = self.number(0..=59)?,
            'S' => self.time.second = self.number(0..=61)?,
            's' => {
                let seconds = self.digits(usize::MAX).parse().ok().filter(|&seconds: &i64| seconds < 1 << 55);
                self.time = Time::at(seconds.ok_or(Failure::Mismatch)?);
            }
            'z' => self.offset().ok_or(Failure::Mismatch)?,
            'Z' => {
                self.rest = self.rest.trim_start_matches(is_space).trim_start_matches(|next| !is_space(next))
            }
            'n' | 't' => self.skip_spaces(),
            '%' => self.rest = self.rest.strip_prefix('%').ok_or(Failure::Mismatch)?,
            _ => self.format(calendar::expansion(letter).ok_or(Failure::UnknownDirective)?)?,
        }
        Ok(())
    }

    fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_start_matches(is_space);
    }

    fn digits(&mut self, count_max: usize) -> &str {
        let count = self.rest.bytes().take(count_max).take_while(u8::is_ascii_digit).count();
        let digits;
        (digits, self.rest) = self.rest.split_at(count);
        digits
    }

    /// Reads digits for as long as another one could stay within the range.
    fn number(&mut self, range: RangeInclusive<i64>) -> Result<i64, Failure> {
        self.skip_spaces();
        let mut number = None;
        for _ in 0..=range.end().ilog10() {
            let shifted = number.unwrap_or(0) * 10;
            if shifted > *range.end() {
                break;
            }
            let Ok(digit) = self.digits(1).parse::<i64>() else { break };
            number = Some(shifted + digit);
        }
        number.filter(|number| range.contains(number)).ok_or(Failure::Mismatch)
    }

    /// Reads a name or its first three letters in any case, and returns its index.
    fn name(&mut self, names: &[&str]) -> Result<i64, Failure> {
        for (index, name) in (0..).zip(names) {
            for form in [name, name.get(..3).unwrap_or(name)] {
                let split = self.rest.split_at_checked(form.len());
                if let Some((_, rest)) = split.filter(|(start, _)| start.eq_ignore_ascii_case(form)) {
                    self.rest = rest;
                    return Ok(index);
                }
            }
        }
        Err(Failure::Mismatch)
    }

    /// Reads `Z`, `+01`, `+0130` or `+01:30`.
    fn offset(&mut self) -> Option<()> {
        self.skip_spaces();
        if let Some(rest) = self.rest.strip_prefix('Z') {
            self.rest = rest;
            return Some(());
        }
        self.rest = self.rest.strip_prefix(['+', '-'])?;
        let has_hours = self.digits(2).len() == 2;
        let after_colon = self.rest.strip_prefix(':');
        self.rest = after_colon
            .filter(|rest| rest.starts_with(|next: char| next.is_ascii_digit()))
            .unwrap_or(self.rest);
        let minutes = self.digits(2);
        (has_hours && (minutes.is_empty() || (minutes.len() == 2 && minutes < "60"))).then_some(())
    }

    /// Derives the fields that the text did not have from those that it had.
    fn finish(self) -> Time {
        let Self { mut time, seen, is_afternoon, .. } = self;
        let has = |letters: &str| seen.contains(|letter| letters.contains(letter));
        if is_afternoon && matches!(seen.chars().rfind(|&letter| "HkIl".contains(letter)), Some('I' | 'l')) {
            time.hour += 12;
        }
        if !has("YymBbhde") {
            return time;
        }
        let year_start = calendar::days_before(time.year, 0);
        if has("j") && !has("Aauw") {
            let date = Time { year: time.year, day: 1, ..Time::default() }.after_days(time.year_day);
            time.month = if has("mBbh") { time.month } else { date.month + 12 * (date.year - time.year) };
            time.day = if has("de") { time.day } else { date.day };
        }
        if !has("Aauw") {
            time.weekday = (time.days() + 4).rem_euclid(7);
        }
        if !has("j") {
            time.year_day = time.days() - year_start;
        }
        time
    }
}
