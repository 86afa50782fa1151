//! Tracks a broker's proposals to the metadata quorum. A command may commit even if its response never arrives, so the
//! proposer must decide whether a retry is safe.

use cairn_metadata::{Command, Committed, ProposeError};
use cairn_replication::{QuorumProof, stream::IsrChange};
use std::{collections::BTreeMap, time::Duration};

/// The quorum leader's response, or a timeout.
pub(super) type ProposalResult = Result<Committed, ProposeError>;

/// The reason for a proposal.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Purpose {
    /// A new incarnation registers.
    Register,
    /// Applying an image produced the command. The next image produces it again if needed.
    Image,
    /// Nothing awaits the result.
    Notify,
    /// The broker requests unfencing.
    Unfence,
    /// The controller of that term planned the command.
    Control(u64),
    /// A leader requests an ISR change.
    Isr(IsrChange),
    /// A leader has the quorum confirm its leader epoch.
    Proof(Box<QuorumProof>),
    /// A task awaits the result under this number.
    Task(u64),
}

struct Pending {
    command: Command,
    purpose: Purpose,
    deadline: Duration,
    response: Option<ProposalResult>,
}

/// Response timeout.
const TIMEOUT: Duration = Duration::from_millis(1_000);

/// The pending proposals of one process.
#[derive(Default)]
pub(super) struct Proposals {
    next: u64,
    pending: BTreeMap<u64, Pending>,
}

impl Proposals {
    /// Records a proposal and returns the number that its response will carry.
    pub(super) fn insert(&mut self, command: Command, purpose: Purpose, now: Duration) -> u64 {
        self.next += 1;
        let pending = Pending { command, purpose, deadline: now + TIMEOUT, response: None };
        self.pending.insert(self.next, pending);
        self.next
    }

    /// Whether a proposal with this purpose is pending.
    pub(super) fn is_pending(&self, purpose: &Purpose) -> bool {
        self.pending.values().any(|pending| pending.purpose == *purpose)
    }

    /// The ISR changes without a response. The leader repeats each until it gets one.
    pub(super) fn isr_changes(&self) -> impl Iterator<Item = &Command> {
        let pending = self.pending.values().filter(|pending| matches!(pending.purpose, Purpose::Isr(_)));
        pending.map(|pending| &pending.command)
    }

    /// Records a response. Ignores duplicates.
    pub(super) fn on_response(&mut self, number: u64, response: ProposalResult) {
        if let Some(pending) = self.pending.get_mut(&number).filter(|pending| pending.response.is_none()) {
            pending.response = Some(response);
        }
    }

    /// Removes and returns the completed proposals in proposal order. An accepted proposal completes once the image at
    /// index `image` includes it.
    pub(super) fn take_completed(
        &mut self,
        image: cairn_base::ids::MetadataIndex,
        now: Duration,
    ) -> Vec<(Command, Purpose, ProposalResult)> {
        let is_applied = |response: &ProposalResult| match response {
            Ok(committed) => committed.index <= image,
            Err(_) => true,
        };
        let is_complete =
            |pending: &Pending| pending.response.as_ref().map_or(pending.deadline <= now, is_applied);
        let ready: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, pending)| is_complete(pending))
            .map(|(number, _)| *number)
            .collect();
        let taken = ready.into_iter().filter_map(|number| self.pending.remove(&number));
        taken
            .map(|Pending { command, purpose, response, .. }| {
                (command, purpose, response.unwrap_or(Err(ProposeError::Unanswered)))
            })
            .collect()
    }
}
