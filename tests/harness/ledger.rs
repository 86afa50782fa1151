//! The append-only record of test runs in `tests/ledger.csv`: one line per run, with its date, commit and result.

use anyhow::{Context, Result, ensure};
use std::{
    fs::OpenOptions,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

/// One run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The kind of run: `simulation`, or the name of a nemesis fault.
    pub kind: String,
    /// The first seed, if the run is seeded.
    pub first_seed: Option<u64>,
    /// The number of seeds or cycles.
    pub count: u64,
    /// Duration in seconds.
    pub seconds: u64,
    /// `ok`, or the finding. Long text is truncated.
    pub result: String,
}

/// Maximum length of a result, in characters.
const RESULT_MAX: usize = 300;

/// The columns.
const CSV_HEADER: &str = "date,commit,kind,first_seed,count,seconds,result\n";

/// Returns the path of the ledger file.
pub fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("ledger.csv")
}

/// Appends an entry.
///
/// # Errors
/// The current commit cannot be determined, or the file cannot be written.
pub fn append(entry: &Entry) -> Result<()> {
    let path = path();
    let is_new = !path.exists();
    let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
    if is_new {
        file.write_all(CSV_HEADER.as_bytes())?;
    }
    file.write_all(line(entry, &date()?, &commit()?).as_bytes()).context("write the ledger")
}

fn line(entry: &Entry, date: &str, commit: &str) -> String {
    let Entry { kind, first_seed, count, seconds, result } = entry;
    let first = first_seed.map_or(String::new(), |seed| seed.to_string());
    let result: String = result.chars().take(RESULT_MAX).collect();
    let result = result.replace([',', '\n', '"'], ";");
    format!("{date},{commit},{kind},{first},{count},{seconds},{result}\n")
}

/// Returns the current commit, followed by `+` if the working tree has changes.
fn commit() -> Result<String> {
    let git = |arguments: &[&str]| -> Result<String> {
        let output = Command::new("git").args(arguments).current_dir(env!("CARGO_MANIFEST_DIR")).output()?;
        ensure!(output.status.success(), "git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_string())
    };
    let commit = git(&["rev-parse", "--short=10", "HEAD"])?;
    let changed =
        git(&["status", "--porcelain", "--untracked-files=no", "--", ".", ":!ledger.csv", "../broker"])?;
    Ok(if changed.is_empty() { commit } else { commit + "+" })
}

/// Returns today's date in UTC.
fn date() -> Result<String> {
    let days = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 86_400;
    let (year, month, day) = civil_date(i64::try_from(days)?);
    Ok(format!("{year:04}-{month:02}-{day:02}"))
}

/// Converts days since 1970-01-01 to a Gregorian date, using 400-year eras that start on 1 March.
fn civil_date(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_based = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_based + 2) / 5 + 1;
    let month = if march_based < 10 { march_based + 3 } else { march_based - 9 };
    (year_of_era + era * 400 + i64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn day_counts_convert_to_dates() {
        assert_eq!(civil_date(0), (1970, 1, 1));
        assert_eq!(civil_date(11_016), (2000, 2, 29));
        assert_eq!(civil_date(20_819), (2027, 1, 1));
    }

    #[test]
    fn commas_in_a_result_are_replaced() {
        let entry = Entry {
            kind: "simulation".into(),
            first_seed: Some(7),
            count: 10,
            seconds: 3,
            result: "seed 8: lost, twice".into(),
        };
        assert_eq!(
            line(&entry, "2027-01-01", "abc"),
            "2027-01-01,abc,simulation,7,10,3,seed 8: lost; twice\n"
        );
    }
}
