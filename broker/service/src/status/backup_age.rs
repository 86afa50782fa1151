//! Decides whether a broker's part of the backup is missing or stale. Reads no clock and does no I/O.

use super::milliseconds;
use cairn_tier::{TierOptions, restore::BackupCheck};
use cairn_values::format::duration;
use std::time::Duration;

/// The time that the controller has to write a backup that is due, including retries.
const WRITE_TIME_MAX: Duration = Duration::from_secs(30);

/// The state of the backup, as far as one broker knows it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BackupAge {
    /// Why the backup is missing or stale.
    pub(super) problem: Option<String>,
    /// Whether the problem is that of the metadata, which concerns the whole cluster.
    pub(super) is_metadata_stale: bool,
    /// Whether the backup is older than `remote-backup-age-max-ms`.
    pub(super) exceeds_limit: bool,
    /// Whether this broker is the controller, and knows no backup.
    pub(super) lacks_metadata: bool,
}

/// `metadata` is the controller's. `upload_lag` is how long the oldest unfinished upload has been due.
pub(super) fn assess(
    options: &TierOptions,
    metadata: Option<&BackupCheck>,
    upload_lag: Option<Duration>,
) -> BackupAge {
    let text = |time| duration(milliseconds(time));
    let exceeds = |age: Duration| options.backup_age_max.is_some_and(|limit| age > limit);
    let stale = metadata.filter(|check| {
        let interval = if check.has_backup { options.backup_interval } else { Duration::ZERO };
        check.unconfirmed_for > interval + WRITE_TIME_MAX || exceeds(check.unconfirmed_for)
    });
    let of_metadata = stale.map(|check| {
        let verb = if check.has_backup { "confirmed" } else { "written" };
        let cause = check.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        format!(
            "the controller has not {verb} a backup of the metadata for {}{cause}",
            text(check.unconfirmed_for)
        )
    });
    // A record has waited for the interval at most when its upload becomes due.
    let records_age = upload_lag.map(|lag| options.upload_interval + lag).filter(|age| exceeds(*age));
    let of_records = records_age.map(|age| {
        format!(
            "records have waited up to {} for their upload, which exceeds remote-backup-age-max-ms",
            text(age)
        )
    });
    BackupAge {
        problem: of_metadata
            .into_iter()
            .chain(of_records)
            .reduce(|first, second| format!("{first}; {second}")),
        is_metadata_stale: stale.is_some(),
        exceeds_limit: records_age.is_some() || stale.is_some_and(|check| exceeds(check.unconfirmed_for)),
        lacks_metadata: metadata.is_some_and(|check| !check.has_backup),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn check(has_backup: bool, seconds: u64) -> BackupCheck {
        BackupCheck { has_backup, unconfirmed_for: Duration::from_secs(seconds), error: Some("why".into()) }
    }

    #[test]
    fn normal_delay_is_no_problem() {
        let options = TierOptions::with_backup_age(HOUR, None);
        for (has_backup, seconds, is_stale) in
            [(true, 90, false), (true, 91, true), (false, 30, false), (false, 31, true)]
        {
            let age = assess(&options, Some(&check(has_backup, seconds)), Some(HOUR));
            assert_eq!(
                (age.is_metadata_stale, age.exceeds_limit, age.lacks_metadata),
                (is_stale, false, !has_backup)
            );
            assert_eq!(age.problem.is_some_and(|problem| problem.ends_with(": why")), is_stale);
        }
    }

    #[test]
    fn limit_shortens_the_intervals_and_covers_records_and_metadata() {
        let options = TierOptions::with_backup_age(HOUR, Some(Duration::from_secs(20)));
        assert_eq!([options.upload_interval, options.backup_interval], [Duration::from_secs(5); 2]);
        for (unconfirmed, lag, is_exceeded) in [(20, 15, false), (21, 0, true), (0, 16, true)] {
            let age = assess(&options, Some(&check(true, unconfirmed)), Some(Duration::from_secs(lag)));
            assert_eq!((age.exceeds_limit, age.problem.is_some()), (is_exceeded, is_exceeded));
        }
        assert_eq!(assess(&options, None, None), BackupAge::default());
    }
}
