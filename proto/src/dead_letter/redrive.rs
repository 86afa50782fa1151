//! The redrive of a queue. The command line and the HTTP API each implement [`Io`] for it.
//!
//! The consumer group `QUEUE.redrive` stores the position in the dead-letter topic. The run commits it after the copies are
//! acknowledged, so an interrupted run may repeat some records, but loses none. The group is also the lock that keeps two runs apart.
//!
//! Invariant: a letter is finished only if it was sent, if its record is proved to be gone, or if an option says so. The commit lists
//! every other letter before its offset, and the next run tries those again.

mod run;
#[cfg(test)]
mod tests;

pub use run::{Io, Outgoing, Page, Pass};

use super::{
    Content, Deleted, Origin, Original, TrustedCopies, belongs_to, progress::Progress, remove_mirror_headers,
};
use bytes::Bytes;
use cairn_record::Headers;
use std::time::Duration;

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
    /// The copies to send although their topic does not confirm them.
    pub trust_copies: TrustedCopies,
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
    offset: i64,
    timestamp_ms: i64,
    /// Its copy of the record, which may be empty.
    content: Content,
    headers: Headers,
}

impl Letter {
    /// Takes the fields of the record as the topic stores them.
    #[must_use]
    pub fn new(
        offset: i64,
        timestamp_ms: i64,
        key: Option<Bytes>,
        value: Option<Bytes>,
        mut headers: Headers,
    ) -> Self {
        remove_mirror_headers(&mut headers);
        Self { offset, timestamp_ms, content: Content::new(key, value, &headers), headers }
    }

    fn has_copy(&self) -> bool {
        self.content != Content::default()
    }
}

/// What to do with a due letter.
enum Decision {
    Send(Origin, Content),
    /// Count it as [`Report::missing`].
    Missing,
    /// It cannot be sent now, for this reason.
    Skip(String),
}

/// Without a position, the redrive cannot tell whether an earlier one has sent an old letter. It needs [`Options::max_age`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("some dead letters are over 7 days old, and an earlier run may have sent them")]
pub struct NeedsMaxAge;

/// The result of a run so far.
#[derive(Debug, Default)]
pub struct Report {
    /// The letters whose records were sent.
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

/// One run of a redrive.
#[derive(Debug)]
pub struct Redrive {
    /// The queue's name.
    pub queue: String,
    /// The user's choices.
    pub options: Options,
    /// The partitions that the queue reads.
    pub sources: Vec<Source>,
}

impl Redrive {
    /// Takes a letter for an attempt. Returns false if the letter is finished, too old or not the queue's.
    fn take(
        &self,
        progress: &mut Progress,
        has_position: bool,
        letter: &Letter,
        now_ms: i64,
    ) -> Result<bool, NeedsMaxAge> {
        if !progress.take(letter.offset) || !belongs_to(&letter.headers, &self.queue) {
            return Ok(false);
        }
        // An earlier run has kept this letter. It must not age out while the operator removes the cause.
        if letter.offset < progress.next {
            return Ok(true);
        }
        let age = Duration::from_millis(now_ms.saturating_sub(letter.timestamp_ms).try_into().unwrap_or(0));
        match self.options.max_age {
            Some(max) => Ok(age <= max),
            None if !has_position && age > POSITION_KEPT_FOR => Err(NeedsMaxAge),
            None => Ok(true),
        }
    }

    /// Chooses the record to send for a taken letter, and reads the original if the choice depends on it.
    async fn decide<I: Io>(&self, io: &mut I, letter: Letter) -> Result<Decision, I::Error> {
        let Some(mut origin) = Origin::of(&letter.headers) else {
            return Ok(Decision::Skip("its headers do not name a record".into()));
        };
        let Some(source) = self.source(&origin) else {
            return Ok(Decision::Skip(format!(
                "the queue does not read {}/{}; if that topic was recreated, start a worker first",
                origin.topic, origin.partition
            )));
        };
        if !letter.has_copy() {
            let original = io.read_original(&origin, false).await?;
            return Ok(self.decide_without_copy(&letter, origin, original));
        }
        let trusted = self.options.trust_copies;
        if source.is_restricted && trusted != TrustedCopies::All {
            // Equal content is proof enough, and a link's copy of the topic has another id.
            origin.topic_id = None;
            let original = io.read_original(&origin, true).await?;
            if let Err(reason) = letter.content.verify(&origin.topic, &original, trusted) {
                return Ok(Decision::Skip(reason));
            }
        }
        Ok(Decision::Send(origin, letter.content))
    }

    fn decide_without_copy(&self, letter: &Letter, origin: Origin, original: Original) -> Decision {
        match original {
            Original::Found(timestamp_ms, content)
                if self.options.trust_offsets || !self.may_be_replaced(&origin, timestamp_ms, letter) =>
            {
                Decision::Send(origin, content)
            }
            Original::Found(..) => Decision::Skip(format!(
                "it has neither a copy nor a topic id; if the topic '{}' was not recreated since, add --trust-offsets",
                origin.topic
            )),
            Original::Expired | Original::Absent => Decision::Missing,
            Original::Unknown(reason) => Decision::Skip(reason),
        }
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
