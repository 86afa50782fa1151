//! The anomalies that the checker detects, with their conventional names and descriptions.

use super::RecordId;
use std::fmt;

/// A position in a topic: partition and offset.
pub type Place = (u32, i64);

/// A violation of Cairn's guarantees.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the field names are self-explanatory, and each variant's message uses all of them"
)]
pub enum Anomaly {
    /// A record was acknowledged, but a consumer passed its offset without receiving it.
    LostWrite { id: RecordId, acknowledged: Place },
    /// A record was acknowledged, but no consumer reached its offset.
    Unseen { id: RecordId, acknowledged: Place },
    /// One record is stored at two positions.
    Duplicate { id: RecordId, first: Place, second: Place },
    /// Two different records were read from or acknowledged at the same position. `None` is an unrecognized record.
    InconsistentOffset { place: Place, ids: [Option<RecordId>; 2] },
    /// A record is in the log although the producer reported that it was definitely not written.
    AbortedRead { id: RecordId, place: Place },
    /// A consumer received a record at or above the high watermark that came with it.
    PrecommittedRead { consumer: u32, place: Place, end: i64 },
    /// A consumer skipped offsets that hold records. The group's members count as one consumer.
    PollSkip { consumer: u32, after: Place, next: Place },
    /// A consumer received an offset at or below the previous one.
    NonMonotonicPoll { consumer: u32, after: Place, next: Place },
    /// A producer's records are stored in a partition in a different order than they were sent.
    NonMonotonicSend { earlier: (RecordId, Place), later: (RecordId, Place) },
    /// A consumer received a record that was never sent, or whose bytes differ from those sent.
    Phantom { place: Place, id: Option<RecordId> },
    /// A record is not in the requested partition, or not in the same partition as the other records with its key.
    Misrouted { id: RecordId, place: Place, wanted: u32 },
    /// A broker reported a lower high watermark than the same client had already seen.
    EndRegress { partition: u32, known: i64, told: i64 },
    /// A group resumed below its committed offset.
    CommitRegress { partition: u32, known: i64, told: i64 },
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
struct At(Place);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.0, self.0.1)
    }
}

fn named(id: Option<RecordId>) -> String {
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
            Self::InconsistentOffset { place, ids: [one, other] } => {
                write!(f, "{} holds {}, and also {}", At(*place), named(*one), named(*other))
            }
            Self::AbortedRead { id, place } => {
                write!(f, "{id} was reported as not written, but is at {}", At(*place))
            }
            Self::PrecommittedRead { consumer, place, end } => {
                write!(f, "consumer {consumer} received {} while the high watermark was {end}", At(*place))
            }
            Self::PollSkip { consumer, after, next } => {
                write!(f, "consumer {consumer} went from {} to {} and skipped records", At(*after), At(*next))
            }
            Self::NonMonotonicPoll { consumer, after, next } => {
                write!(f, "consumer {consumer} received {} after {}", At(*next), At(*after))
            }
            Self::NonMonotonicSend { earlier, later } => {
                let (earlier, later) = ((earlier.0, At(earlier.1)), (later.0, At(later.1)));
                write!(
                    f,
                    "{} is at {}, after {} at {}, which was sent later",
                    earlier.0, earlier.1, later.0, later.1
                )
            }
            Self::Phantom { place, id } => {
                write!(f, "{} holds {}, which was never sent with these bytes", At(*place), named(*id))
            }
            Self::Misrouted { id, place, wanted } => {
                write!(f, "{id} is at {} but belongs in partition {wanted}", At(*place))
            }
            Self::EndRegress { partition, known, told } => {
                write!(f, "the high watermark of partition {partition} went back from {known} to {told}")
            }
            Self::CommitRegress { partition, known, told } => {
                write!(
                    f,
                    "the group committed offset {known} of partition {partition}, but resumed at {told}"
                )
            }
        }
    }
}
