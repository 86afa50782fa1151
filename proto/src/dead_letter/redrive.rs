//! Decides what a redrive of a queue does with each dead letter. The command line and the HTTP API read, send and commit.
//!
//! The consumer group `QUEUE.redrive` stores the position in the dead-letter topic. The caller commits it after the copies are
//! acknowledged, so an interrupted run may repeat some records, but loses none. The group is also the lock that keeps two runs apart.
//!
//! Invariant: a letter is finished only if it was sent, if its record is proved to be gone, or if an option says so. The commit lists
//! every other letter before its offset, and the next run tries those again.

use super::{
    Content, Deleted, Origin, belongs_to,
    progress::{Progress, UNSENT_MAX},
};
use cairn_record::Headers;
use std::{ops::Range, time::Duration};

/// The default of `offsets-retention-ms`, after which brokers of release 0.1.1 delete the position.
const POSITION_KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The user's choices.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Skips older letters, also in later runs.
    pub max_age: Option<Duration>,
    /// Gives up the letters that cannot be sent.
    pub discard_unsent: bool,
    /// Sends the record at a letter's offset even if its topic may have been recreated.
    pub trust_offsets: bool,
    /// Sends a letter's copy without comparing it with the original.
    pub trust_copies: bool,
}

/// A partition that the queue reads. Anyone who may write to the dead-letter topic can name others in a header.
#[derive(Clone, Debug)]
pub struct Source {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// Whether the queue has a dead or unfinished record there.
    pub has_failures: bool,
    /// Whether a writer of the dead-letter topic may lack the permission to write there.
    pub is_restricted: bool,
}

/// A committed offset of the redrive's group in the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The partition of the dead-letter topic.
    pub partition: u32,
    /// Every letter before it is finished, except those in `metadata`.
    pub offset: i64,
    /// Lists the unsent letters.
    pub metadata: String,
}

/// A record of the dead-letter topic.
#[derive(Clone, Debug)]
pub struct Letter {
    /// Its offset there.
    pub offset: i64,
    /// When it was written.
    pub timestamp_ms: i64,
    /// Its copy of the record, which may be empty.
    pub content: Content,
    /// Its headers, after [`remove_mirror_headers`](super::remove_mirror_headers).
    pub headers: Headers,
}

impl Letter {
    fn has_copy(&self) -> bool {
        self.content != Content::default()
    }
}

/// Which record to send for a letter.
#[derive(Debug, PartialEq, Eq)]
pub enum Choice {
    /// The copy in the letter.
    Copy(Origin),
    /// The original, if [`Redrive::accepts_original`] agrees.
    Original(Origin),
}

/// What the caller has found at the offset of a letter's original.
#[derive(Debug)]
pub enum Original {
    /// A record with this timestamp and content.
    Found(i64, Content),
    /// The original no longer exists.
    Gone,
    /// The original may exist, but cannot be read now, for this reason.
    Unknown(String),
}

/// Without a position, the redrive cannot tell whether an earlier one has sent an old letter. It needs [`Options::max_age`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("some dead letters are over 7 days old, and an earlier run may have sent them")]
pub struct NeedsMaxAge;

/// The result of a run so far.
#[derive(Debug, Default)]
pub struct Report {
    /// The letters whose records were sent. The caller counts them.
    pub redriven: u64,
    /// Dead letters without a copy, whose originals no longer exist.
    pub missing: u64,
    /// The letters that this run could not send.
    pub skipped: Vec<Skipped>,
    /// The offsets that were deleted since the last redrive. No later run can find them.
    pub deleted: Vec<Deleted>,
    /// The partitions that have more letters, which wait until the unsent ones are sent or discarded.
    pub blocked: Vec<u32>,
}

/// A dead letter that a run could not send.
#[derive(Debug)]
pub struct Skipped {
    /// The partition of the dead-letter topic.
    pub partition: u32,
    /// The letter's offset.
    pub offset: i64,
    /// Why it was not sent.
    pub reason: String,
}

/// One run over one partition of the dead-letter topic.
#[derive(Debug)]
pub struct Pass {
    /// The partition's number.
    pub partition: u32,
    /// Where the run ends. A record that fails again must wait for the next run.
    pub end: i64,
    /// The offsets that were deleted since the last redrive.
    pub deleted: Option<Deleted>,
    /// Whether the caller must commit the position before it reads, because the position has passed deleted letters.
    pub needs_commit: bool,
    has_position: bool,
    progress: Progress,
}

impl Pass {
    /// Returns the first offset from `from` on that the caller must read.
    #[must_use]
    pub fn first_due(&self, from: i64) -> i64 {
        self.progress.first_due(from)
    }

    /// Whether the caller must wait for the copies in flight before it sends another. Each may fail, and then needs an entry in the
    /// list of unsent letters.
    #[must_use]
    pub fn must_await(&self, in_flight: usize) -> bool {
        self.progress.unsent.len() + in_flight >= UNSENT_MAX
    }

    /// Lists a taken letter as unsent, so that the position may pass it before it has an outcome. It must count as in flight for
    /// [`Self::must_await`].
    pub fn keep(&mut self, offset: i64) {
        self.progress.unsent.insert(offset);
    }

    /// Undoes [`Self::keep`], because the letter has its outcome.
    pub fn finish(&mut self, offset: i64) {
        self.progress.unsent.remove(&offset);
    }

    /// Records that every due letter before `offset` has its outcome, or will be [kept](Self::keep) before the next commit.
    pub fn advance(&mut self, offset: i64) {
        self.progress.next = self.progress.next.max(offset.min(self.end));
    }

    /// Returns the position to commit. No copy may be in flight.
    #[must_use]
    pub fn position(&self) -> Position {
        Position { partition: self.partition, offset: self.progress.next, metadata: self.progress.metadata() }
    }
}

/// One run of a redrive.
#[derive(Debug)]
pub struct Redrive {
    queue: String,
    options: Options,
    sources: Vec<Source>,
    /// What the run has done.
    pub report: Report,
}

impl Redrive {
    /// Starts a run for the queue that reads `sources`.
    #[must_use]
    pub fn new(queue: &str, options: Options, sources: Vec<Source>) -> Self {
        Self { queue: queue.to_owned(), options, sources, report: Report::default() }
    }

    /// Starts on a partition whose committed offsets are `log`. The caller must have read `positions` while it held the lock.
    pub fn begin(&mut self, partition: u32, log: Range<i64>, positions: &[Position]) -> Pass {
        let stored = positions.iter().find(|position| position.partition == partition);
        let mut progress =
            stored.map(|position| Progress::parse(position.offset, &position.metadata)).unwrap_or_default();
        // A partition that was empty in all earlier runs has no position of its own.
        let deleted = Deleted::between(partition, progress.next, log.start).filter(|_| !positions.is_empty());
        self.report.deleted.extend(deleted.clone());
        let expired = progress.start_at(log.start);
        for &offset in &expired {
            let reason = "the dead letter was deleted before it could be sent".to_owned();
            self.report.skipped.push(Skipped { partition, offset, reason });
        }
        // In an empty log, no letters follow whose commit would pass the deleted offsets.
        let needs_commit = !expired.is_empty() || (deleted.is_some() && log.is_empty());
        Pass { partition, end: log.end, deleted, needs_commit, has_position: stored.is_some(), progress }
    }

    /// Takes a letter for an attempt. Returns false if the letter is finished, too old or not the queue's.
    ///
    /// # Errors
    /// See [`NeedsMaxAge`].
    pub fn take(&self, pass: &mut Pass, letter: &Letter, now_ms: i64) -> Result<bool, NeedsMaxAge> {
        let offset = letter.offset;
        if offset >= pass.end || !pass.progress.take(offset) || !belongs_to(&letter.headers, &self.queue) {
            return Ok(false);
        }
        // An earlier run has kept this letter. It must not age out while the operator removes the cause.
        if offset < pass.progress.next {
            return Ok(true);
        }
        let age = Duration::from_millis(now_ms.saturating_sub(letter.timestamp_ms).try_into().unwrap_or(0));
        match self.options.max_age {
            Some(max) => Ok(age <= max),
            None if !pass.has_position && age > POSITION_KEPT_FOR => Err(NeedsMaxAge),
            None => Ok(true),
        }
    }

    /// Whether the pass must end before the letter at `offset`, because the list of unsent letters is full.
    pub fn stops_at(&mut self, pass: &Pass, offset: i64) -> bool {
        if offset < pass.progress.next || pass.progress.unsent.len() < UNSENT_MAX {
            return false;
        }
        self.report.blocked.push(pass.partition);
        true
    }

    /// Chooses the record to send for a taken letter, or skips the letter.
    pub fn choose(&mut self, pass: &mut Pass, letter: &Letter) -> Option<Choice> {
        let Some(origin) = Origin::of(&letter.headers) else {
            self.skip(pass, letter.offset, "its headers do not name a record".into());
            return None;
        };
        let Some(source) = self.source(&origin) else {
            let reason = format!(
                "the queue does not read {}/{}; if that topic was recreated, start a worker first",
                origin.topic, origin.partition
            );
            self.skip(pass, letter.offset, reason);
            return None;
        };
        Some(if !letter.has_copy() {
            Choice::Original(origin)
        } else if (source.is_restricted || pass.progress.has_unverified) && !self.options.trust_copies {
            // Equal content is proof enough, and a link's copy of the topic has another id.
            Choice::Original(Origin { topic_id: None, ..origin })
        } else {
            Choice::Copy(origin)
        })
    }

    /// Returns whether to send the record at the original's offset. Otherwise it counts the letter as missing, or skips it.
    pub fn accepts_original(
        &mut self,
        pass: &mut Pass,
        letter: &Letter,
        origin: &Origin,
        found: Original,
    ) -> bool {
        if letter.has_copy() {
            let original = if let Original::Found(_, content) = &found { Some(content) } else { None };
            let Err(reason) = letter.content.verify(&origin.topic, original) else { return true };
            pass.progress.has_unverified = true;
            self.skip(pass, letter.offset, reason);
            return false;
        }
        match found {
            Original::Found(timestamp_ms, _) => {
                if self.options.trust_offsets || !self.may_be_replaced(origin, timestamp_ms, letter) {
                    return true;
                }
                let reason = format!(
                    "it has neither a copy nor a topic id; if the topic '{}' was not recreated since, add --trust-offsets",
                    origin.topic
                );
                self.skip(pass, letter.offset, reason);
            }
            Original::Gone => self.report.missing += 1,
            Original::Unknown(reason) => self.skip(pass, letter.offset, reason),
        }
        false
    }

    /// Records that the letter at `offset` cannot be sent now.
    pub fn skip(&mut self, pass: &mut Pass, offset: i64, reason: String) {
        if !self.options.discard_unsent {
            pass.progress.unsent.insert(offset);
        }
        self.report.skipped.push(Skipped { partition: pass.partition, offset, reason });
    }

    /// Returns the position to commit after an error, if a copy was confirmed since the report counted `redriven_before`. Without
    /// that commit, one partition that is offline or denied would make every further run repeat the records of the others.
    ///
    /// The caller must have [advanced](Pass::advance) past each letter that it sent, and [kept](Pass::keep) each taken letter that has
    /// no outcome.
    #[must_use]
    pub fn position_after_error(&self, pass: &Pass, redriven_before: u64) -> Option<Position> {
        (self.report.redriven > redriven_before).then(|| pass.position())
    }

    fn source(&self, origin: &Origin) -> Option<&Source> {
        self.sources
            .iter()
            .find(|source| source.topic == origin.topic && source.partition == origin.partition)
    }

    /// Whether the record that is now at the original's offset may belong to a recreated topic. Without a topic id, the signs are
    /// a queue that has no dead record there, and a record that is newer than its letter. Neither is proof: a reset clears the
    /// queue's counts, and a producer's clock may be ahead.
    fn may_be_replaced(&self, origin: &Origin, record_ms: i64, letter: &Letter) -> bool {
        let has_failures = self.source(origin).is_some_and(|source| source.has_failures);
        origin.topic_id.is_none() && (!has_failures || record_ms > letter.timestamp_ms)
    }
}

/// Whether the original's topic was deleted. `current_id` is that of the topic which has its name now.
#[must_use]
pub fn is_topic_deleted(origin: &Origin, current_id: Option<&str>) -> bool {
    current_id.is_none_or(|current| origin.topic_id.as_ref().is_some_and(|id| id != current))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dead_letter::HEADER_PREFIX;
    use cairn_record::Header;

    const WEEK_MS: i64 = 7 * 24 * 3_600_000;

    fn redrive(options: Options, has_failures: bool) -> Redrive {
        Redrive::new(
            "q",
            options,
            vec![Source { topic: "jobs".into(), partition: 0, has_failures, is_restricted: true }],
        )
    }

    /// A letter without a copy, written at time 1.
    fn letter(offset: i64, group: &str, topic: &str) -> Letter {
        let added = [("group", group), ("topic", topic), ("partition", "0"), ("offset", "0")];
        let headers = added.map(|(name, value)| Header {
            key: format!("{HEADER_PREFIX}{name}").into(),
            value: Some(value.to_owned().into()),
        });
        Letter {
            offset,
            timestamp_ms: 1,
            content: Content::default(),
            headers: headers.into_iter().collect(),
        }
    }

    fn origin(topic_id: Option<&str>) -> Origin {
        Origin { topic: "jobs".into(), topic_id: topic_id.map(Into::into), partition: 0, offset: 0 }
    }

    fn position(offset: i64, metadata: &str) -> Position {
        Position { partition: 0, offset, metadata: metadata.into() }
    }

    #[test]
    fn position_keeps_the_letters_that_were_not_sent() {
        let mut redrive = redrive(Options::default(), true);
        let mut pass = redrive.begin(0, 2..9, &[position(5, "unsent:1,3")]);
        assert!(pass.needs_commit && pass.first_due(0) == 3);
        let due = [(3, "q"), (4, "q"), (5, "other"), (6, "q"), (9, "q")]
            .map(|(offset, group)| redrive.take(&mut pass, &letter(offset, group, "jobs"), 1).unwrap());
        assert_eq!(due, [true, false, false, true, false]);
        assert_eq!(redrive.choose(&mut pass, &letter(3, "q", "jobs")), Some(Choice::Original(origin(None))));
        assert_eq!(redrive.choose(&mut pass, &letter(6, "q", "payroll")), None);
        pass.advance(12);
        assert_eq!(pass.position(), position(9, "unsent:6"));
        assert_eq!(Vec::from_iter(redrive.report.skipped.iter().map(|skipped| skipped.offset)), [1, 6]);
    }

    #[test]
    fn run_that_fails_midway_leaves_only_the_unconfirmed_letters_due() {
        let mut redrive = redrive(Options::default(), true);
        let mut pass = redrive.begin(0, 0..9, &[position(2, "unsent:0,1")]);
        for offset in 0..5 {
            assert_eq!(redrive.take(&mut pass, &letter(offset, "q", "jobs"), 1), Ok(true));
            pass.advance(offset + 1);
            pass.keep(offset);
        }
        assert_eq!(redrive.position_after_error(&pass, 0), None, "no copy is confirmed");
        for offset in [0, 2, 4] {
            pass.finish(offset);
            redrive.report.redriven += 1;
        }
        assert_eq!(redrive.position_after_error(&pass, 0), Some(position(5, "unsent:1,3")));
        assert_eq!(redrive.position_after_error(&pass, 3), None, "an earlier commit covers these copies");
    }

    #[test]
    fn copy_for_a_restricted_topic_stays_unsent_unless_it_equals_the_original() {
        let content = |value: &'static str| Content::new(None, Some(value.into()), &Headers::default());
        let mut redrive = redrive(Options::default(), false);
        let mut pass = redrive.begin(0, 0..3, &[]);
        let found =
            [Original::Found(9, content("job")), Original::Found(0, content("other")), Original::Gone];
        for (offset, found) in (0..).zip(found) {
            let letter = Letter { content: content("job"), ..letter(offset, "q", "jobs") };
            assert_eq!(redrive.choose(&mut pass, &letter), Some(Choice::Original(origin(None))));
            assert_eq!(redrive.accepts_original(&mut pass, &letter, &origin(None), found), offset == 0);
        }
        pass.advance(3);
        assert_eq!(pass.position(), position(3, "unsent:1,2,unverified"));

        redrive.sources[0].is_restricted = false;
        let mut next = redrive.begin(0, 0..3, &[pass.position()]);
        let kept = Letter { content: content("job"), ..letter(1, "q", "jobs") };
        assert_eq!(redrive.choose(&mut next, &kept), Some(Choice::Original(origin(None))));
    }

    #[test]
    fn old_letter_needs_a_position_or_an_age_limit() {
        let take = |max_age: Option<Duration>, positions: &[Position]| {
            let mut redrive = redrive(Options { max_age, ..Options::default() }, true);
            let mut pass = redrive.begin(0, 0..1, positions);
            redrive.take(&mut pass, &letter(0, "q", "jobs"), 2 * WEEK_MS)
        };
        assert_eq!(take(None, &[]), Err(NeedsMaxAge));
        assert_eq!(take(None, &[position(0, "")]), Ok(true));
        assert_eq!(take(Some(Duration::ZERO), &[]), Ok(false));
        assert_eq!(take(Some(Duration::ZERO), &[position(1, "unsent:0")]), Ok(true));
    }

    #[test]
    fn topic_id_decides_whatever_the_clocks_say() {
        let origin = origin(Some("a"));
        assert_eq!([Some("a"), Some("b"), None].map(|id| is_topic_deleted(&origin, id)), [false, true, true]);
        assert!(!redrive(Options::default(), false).may_be_replaced(&origin, 2, &letter(0, "q", "jobs")));
    }

    #[test]
    fn letter_without_a_topic_id_is_only_suspect() {
        let origin = origin(None);
        assert_eq!([Some("b"), None].map(|id| is_topic_deleted(&origin, id)), [false, true]);
        let is_suspect = |has_failures, record_ms| {
            redrive(Options::default(), has_failures).may_be_replaced(
                &origin,
                record_ms,
                &letter(0, "q", "jobs"),
            )
        };
        assert!(!is_suspect(true, 1) && is_suspect(true, 2) && is_suspect(false, 1));
    }
}
