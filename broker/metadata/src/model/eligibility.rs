//! A broker's eligibility for ISR membership and leadership. Each level includes the abilities of the levels below it.

use crate::{BrokerRecord, DiskCondition};

/// Broker eligibility, ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Eligibility {
    /// Fenced, shutting down or unregistered: cannot be in an ISR or lead.
    Ineligible,
    /// Its disk failed: it keeps leading only partitions that no other replica can take over.
    DiskFailed,
    /// Its disk is full, or it is demoted or being drained: it can be in an ISR but is elected last.
    LastResort,
    /// Fully eligible.
    Eligible,
}

impl Eligibility {
    pub(crate) fn of(record: Option<&BrokerRecord>) -> Self {
        match record {
            Some(record) if record.is_live() => match record.disk {
                DiskCondition::Failed => Self::DiskFailed,
                DiskCondition::Full => Self::LastResort,
                DiskCondition::Healthy if record.retiring || record.demotion.is_some() => Self::LastResort,
                DiskCondition::Healthy => Self::Eligible,
            },
            _ => Self::Ineligible,
        }
    }
}
