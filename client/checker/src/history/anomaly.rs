//! The anomalies that the checker detects, with their conventional names and descriptions.

use super::RecordId;
use std::fmt;

/// A position in a topic: partition and offset.
pub type Position = (u32, i64);

/// A violation of Cairn's guarantees.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the field names are self-explanatory, and each variant's message uses all of them"
)]
pub enum Anomaly {
    /// A record was acknowledged, but a consumer passed its offset without receiving it.
    LostWrite { id: RecordId, acknowledged: Position },
    /// A record was acknowledged, but no consumer reached its offset.
    Unseen { id: RecordId, acknowledged: Position },
    /// One record is stored at two positions.
    Duplicate { id: RecordId, first: Position, second: Position },
    /// Two different records were read from or acknowledged at the same position. `None` is an unrecognized record.
    InconsistentOffset { position: Position, ids: [Option<RecordId>; 2] },
    /// A record is in the log although the producer reported that it was definitely not written.
    AbortedRead { id: RecordId, position: Position },
    /// A consumer received a record at or above the high watermark that came with it.
    PrecommittedRead { consumer: u32, position: Position, end: i64 },
    /// A consumer skipped offsets that hold records. The group's members count as one consumer.
    PollSkip { consumer: u32, after: Position, next: Position },
    /// A consumer received an offset at or below the previous one.
    NonMonotonicPoll { consumer: u32, after: Position, next: Position },
    /// A producer's records are stored in a partition in a different order than they were sent.
    NonMonotonicSend { earlier: (RecordId, Position), later: (RecordId, Position) },
    /// A consumer received a record that was never sent, or whose bytes differ from those sent.
    Phantom { position: Position, id: Option<RecordId> },
    /// A record is not in the requested partition, or not in the same partition as the other records with its key.
    Misrouted { id: RecordId, position: Position, expected: u32 },
    /// A broker reported a lower high watermark than the same client had already seen.
    EndRegress { partition: u32, known: i64, actual: i64 },
    /// A group resumed below its committed offset.
    CommitRegress { partition: u32, known: i64, actual: i64 },
}

impl Anomaly {
    /// The anomaly's name in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::LostWrite { .. } => "lost-write",
            Self::Unseen { .. } => "unseen",
            Self::Duplicate { .. } => "duplicate",
            Self::InconsistentOffset { .. } => "inconsistent-offset",
            Self::AbortedRead { .. } => "aborted-read",
            Self::PrecommittedRead { .. } => "precommitted-read",
            Self::PollSkip { .. } => "poll-skip",
            Self::NonMonotonicPoll { .. } => "nonmonotonic-poll",
            Self::NonMonotonicSend { .. } => "nonmonotonic-send",
            Self::Phantom { .. } => "phantom",
            Self::Misrouted { .. } => "misrouted",
            Self::EndRegress { .. } => "high-watermark-regress",
            Self::CommitRegress { .. } => "commit-regress",
        }
    }
}

/// `partition/offset`.
struct At(Position);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.0, self.0.1)
    }
}

fn describe(id: Option<RecordId>) -> String {
    id.map_or_else(|| "an unrecognized record".into(), |id| id.to_string())
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LostWrite { id, acknowledged } => {
                write!(f, "{id} was acknowledged at {} but is missing", At(*acknowledged))
            }
            Self::Unseen { id, acknowledged } => {
                write!(
                    f,
                    "{id} was acknowledged at {}, but no consumer reached that offset",
                    At(*acknowledged)
                )
            }
            Self::Duplicate { id, first, second } => {
                write!(f, "{id} is at {} and at {}", At(*first), At(*second))
            }
            Self::InconsistentOffset { position, ids: [first, other] } => {
                write!(f, "{} holds {}, and also {}", At(*position), describe(*first), describe(*other))
            }
            Self::AbortedRead { id, position } => {
                write!(f, "{id} was reported as not written, but is at {}", At(*position))
            }
            Self::PrecommittedRead { consumer, position, end } => {
                write!(f, "consumer {consumer} received {} while the high watermark was {end}", At(*position))
            }
            Self::PollSkip { consumer, after, next } => {
                write!(f, "consumer {consumer} went from {} to {} and skipped records", At(*after), At(*next))
            }
            Self::NonMonotonicPoll { consumer, after, next } => {
                write!(f, "consumer {consumer} received {} after {}", At(*next), At(*after))
            }
            Self::NonMonotonicSend { earlier, later } => {
                let earlier = (earlier.0, At(earlier.1));
                let later = (later.0, At(later.1));
                write!(
                    f,
                    "{} is at {}, after {} at {}, which was sent later",
                    earlier.0, earlier.1, later.0, later.1
                )
            }
            Self::Phantom { position, id } => {
                write!(f, "{} holds {}, which was never sent with these bytes", At(*position), describe(*id))
            }
            Self::Misrouted { id, position, expected } => {
                write!(f, "{id} is at {} but belongs in partition {expected}", At(*position))
            }
            Self::EndRegress { partition, known, actual } => {
                write!(f, "the high watermark of partition {partition} went back from {known} to {actual}")
            }
            Self::CommitRegress { partition, known, actual } => {
                write!(
                    f,
                    "the group committed offset {known} of partition {partition}, but resumed at {actual}"
                )
            }
        }
    }
}
