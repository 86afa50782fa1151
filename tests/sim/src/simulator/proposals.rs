//! Tracks a broker's proposals to the metadata quorum. A command may commit even if its response never arrives, so the
//! proposer must decide whether a retry is safe.

use cairn_metadata::ProposeError;
use cairn_metadata::{Command, Committed};
use cairn_replication::stream::IsrChange;
use std::{collections::BTreeMap, time::Duration};

/// The quorum leader's response, or a timeout.
pub(super) type Answer = Result<Committed, ProposeError>;

/// The reason for a proposal.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Purpose {
    /// A new incarnation registers.
    Register,
    /// Applying an image produced the command. The next image produces it again if needed.
    Tell,
    /// The broker requests unfencing.
    Enter,
    /// The controller of that term decided it.
    Control(u64),
    /// A leader requests an ISR change.
    Isr(IsrChange),
}

struct Open {
    command: Command,
    purpose: Purpose,
    until: Duration,
    answer: Option<Answer>,
}

/// Response timeout.
const PATIENCE: Duration = Duration::from_millis(1_000);

/// The pending proposals of one process.
#[derive(Default)]
pub(super) struct Proposals {
    next: u64,
    open: BTreeMap<u64, Open>,
}

impl Proposals {
    /// Records a proposal and returns the number that its response will carry.
    pub(super) fn ask(&mut self, command: Command, purpose: Purpose, now: Duration) -> u64 {
        self.next += 1;
        let open = Open { command, purpose, until: now + PATIENCE, answer: None };
        self.open.insert(self.next, open);
        self.next
    }

    /// Whether a proposal with this purpose is pending.
    pub(super) fn is_open(&self, purpose: &Purpose) -> bool {
        self.open.values().any(|open| open.purpose == *purpose)
    }

    /// Records a response. Ignores duplicates.
    pub(super) fn answered(&mut self, number: u64, answer: Answer) {
        if let Some(open) = self.open.get_mut(&number).filter(|open| open.answer.is_none()) {
            open.answer = Some(answer);
        }
    }

    /// Removes and returns the completed proposals in proposal order. An accepted proposal completes once the image at
    /// index `image` includes it.
    pub(super) fn take_settled(
        &mut self,
        image: cairn_base::ids::MetadataIndex,
        now: Duration,
    ) -> Vec<(Command, Purpose, Answer)> {
        let is_seen = |answer: &Answer| match answer {
            Ok(committed) => committed.index <= image,
            Err(_) => true,
        };
        let settled = |open: &Open| open.answer.as_ref().map_or(open.until <= now, is_seen);
        let ready: Vec<u64> =
            self.open.iter().filter(|(_, open)| settled(open)).map(|(number, _)| *number).collect();
        let taken = ready.into_iter().filter_map(|number| self.open.remove(&number));
        taken
            .map(|Open { command, purpose, answer, .. }| {
                (command, purpose, answer.unwrap_or(Err(ProposeError::Unanswered)))
            })
            .collect()
    }
}
