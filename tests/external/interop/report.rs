//! One client's results: an outcome for every capability.

use super::{adapter::ClientInfo, records::RecordKind};
use anyhow::Result;
use std::collections::BTreeMap;

pub(crate) const METADATA: &str = "list metadata";
pub(crate) const CREATE: &str = "create a topic";
pub(crate) const PRODUCE: [(&str, &str, bool); 6] = [
    ("produce uncompressed", "none", false),
    ("produce gzip", "gzip", false),
    ("produce snappy", "snappy", false),
    ("produce lz4", "lz4", false),
    ("produce zstd", "zstd", false),
    ("produce idempotently", "none", true),
];
pub(crate) const ASSIGNED: &str = "consume assigned";
pub(crate) const GROUP: &str = "consume in a group of three";
pub(crate) const CONTINUE: &str = "commit and continue";
pub(crate) const KIP_848_GROUP: &str = "KIP-848: consume in a group";
pub(crate) const KIP_848_PATTERN: &str = "KIP-848: subscribe by pattern";
pub(crate) const KIP_848_MIGRATION: &str = "KIP-848: migrate a classic group";
pub(crate) const COMMIT: &str = "commit a transaction";
pub(crate) const ABORT: &str = "abort a transaction";
pub(crate) const TRANSACTIONAL_OFFSETS: &str = "commit offsets in a transaction";
pub(crate) const FENCING: &str = "fence a producer";
pub(crate) const READ_COMMITTED: &str = "consume with read_committed";
pub(crate) const LIST_GROUPS: &str = "list groups";
pub(crate) const DELETE_GROUP: &str = "delete a group";
pub(crate) const DELETE_TOPIC: &str = "delete a topic";

/// The maximum length of a failure message.
const CHARACTERS_MAX: usize = 2000;

/// All capabilities, in the order of the page.
pub(crate) fn capabilities() -> Vec<String> {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    [
        owned(&[METADATA, CREATE]),
        owned(&PRODUCE.map(|(name, _, _)| name)),
        RecordKind::ALL.map(RecordKind::write_capability).to_vec(),
        owned(&[ASSIGNED]),
        RecordKind::ALL.map(RecordKind::read_capability).to_vec(),
        owned(&[CONTINUE, GROUP, KIP_848_GROUP, KIP_848_PATTERN, KIP_848_MIGRATION]),
        owned(&[COMMIT, ABORT, TRANSACTIONAL_OFFSETS, FENCING, READ_COMMITTED]),
        owned(&[LIST_GROUPS, DELETE_GROUP, DELETE_TOPIC]),
    ]
    .concat()
}

/// The result of testing one capability.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// The client lacks this capability, for the given reason.
    Unsupported(String),
    Failed(String),
}

impl Outcome {
    pub(crate) fn from_result(result: Result<()>) -> Self {
        match result {
            Ok(()) => Self::Passed,
            Err(error) => Self::Failed(format!("{error:#}")),
        }
    }
}

/// One client's outcomes.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) info: ClientInfo,
    pub(crate) capabilities: BTreeMap<String, Outcome>,
    /// For each writing client, whether this client read its records correctly.
    pub(crate) reads: BTreeMap<String, Outcome>,
    pub(crate) tools: BTreeMap<String, Outcome>,
    /// For each action of the client's share consumer.
    pub(crate) acknowledgements: BTreeMap<String, Outcome>,
}

impl Report {
    pub(crate) fn new(info: ClientInfo) -> Self {
        let capabilities = info
            .cannot
            .iter()
            .map(|(name, reason)| (name.clone(), Outcome::Unsupported(reason.clone())))
            .collect();
        Self {
            info,
            capabilities,
            reads: BTreeMap::new(),
            tools: BTreeMap::new(),
            acknowledgements: BTreeMap::new(),
        }
    }

    pub(crate) fn is_unsupported(&self, capability: &str) -> bool {
        self.info.cannot.contains_key(capability)
    }

    /// Records a result. The first failure is kept.
    pub(crate) fn record(&mut self, capability: &str, result: Result<()>) {
        let outcome = Outcome::from_result(result);
        let known = self.capabilities.entry(capability.to_owned()).or_insert_with(|| outcome.clone());
        if matches!(outcome, Outcome::Failed(_)) && !matches!(known, Outcome::Failed(_)) {
            *known = outcome;
        }
    }

    /// Returns all failures, including capabilities that were never tested.
    pub(crate) fn failures(&self) -> Vec<String> {
        let all = capabilities();
        let client = &self.info.client;
        let mut failures = Vec::new();
        for name in self.capabilities.keys().filter(|name| !all.contains(name)) {
            failures.push(format!("{client}: there is no capability {name:?}"));
        }
        for name in all.iter().filter(|name| !self.capabilities.contains_key(*name)) {
            failures.push(format!("{client}: {name}: not tried"));
        }
        for (name, outcome) in
            [&self.capabilities, &self.reads, &self.tools, &self.acknowledgements].into_iter().flatten()
        {
            if let Outcome::Failed(reason) = outcome {
                let reason: String = reason.chars().take(CHARACTERS_MAX).collect();
                failures.push(format!("{client}: {name}: {reason}"));
            }
        }
        failures
    }
}
