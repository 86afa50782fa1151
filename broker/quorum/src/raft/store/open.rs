//! Opens a metadata directory: snapshot, log and vote. Fails, naming the file, if anything cannot be read in full. A
//! state that silently rolled back would reuse ids, and a forgotten vote could elect two leaders. A directory of the
//! first version opens as a single voter.

use super::{
    applier::{AppliedState, StatePublisher},
    engine::{log_options, open_store},
    fence_file,
    flushes::Flushes,
    log_store::{LogParts, LogStore, offset_of},
    reset_file,
    state_machine::StateMachine,
    voter_file::VoterRecord,
};
use crate::{
    MetadataError, MetadataSetup, Voter,
    raft::codec::types::{Entry, LogId, Membership, NodeId, Vote, log_id, next_index},
    snapshot,
};
use cairn_base::ids::{ClusterId, LogId as StoreLogId, Offset};
use cairn_disk::DiskErrorKind;
use cairn_storage::{Log, RecoveryReport, Store};
use openraft::EntryPayload;
use std::{collections::BTreeMap, path::Path, sync::Arc};
use uuid::Uuid;

/// The log id in a new metadata store. If there are several logs, the one with the highest id is current.
const LOG: StoreLogId = StoreLogId(1);
const READ_BYTES: usize = 4 << 20;

/// An opened directory, ready to join the quorum.
pub(crate) struct Opened {
    pub(crate) id: NodeId,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    /// This is the only voter, so its whole log is committed and it leads immediately.
    pub(crate) is_single_voter: bool,
    /// The cluster that the snapshot or the log names.
    pub(crate) cluster: Option<ClusterId>,
}

/// The content of the directory.
pub(in crate::raft) struct StoredState {
    pub(in crate::raft) log: LogStore,
    /// The state in the snapshot, if there is one.
    snapshotted: Option<AppliedState>,
    /// The snapshot's state with all later entries applied.
    pub(in crate::raft) replayed: AppliedState,
    has_record: bool,
}

pub(crate) fn open(
    setup: &MetadataSetup,
    flushes: &Arc<Flushes>,
    publisher: &Arc<StatePublisher>,
) -> Result<Opened, MetadataError> {
    let StoredState { log, snapshotted, mut replayed, has_record } = load(setup, flushes)?;
    fence_file::check_not_fenced(setup, replayed.last)?;
    let cluster = replayed.state.cluster;
    let damaged = |detail: &str| damaged(&setup.path, detail.into());
    let members = replayed.members.membership();
    let is_new = members.get_joint_config().is_empty();
    let record = log.record();
    let is_single_voter = is_only_voter(setup, &record, &replayed);
    if !is_new && !is_single_voter && !has_record {
        return Err(damaged("the file \"voter\" is missing, so this voter's last vote is unknown"));
    }
    let id = match members.nodes().next() {
        Some((only, _)) if is_single_voter => *only,
        _ if record.node != 0 => record.node,
        _ => new_node_id(),
    };
    if is_single_voter {
        if log.last() < replayed.last {
            return Err(damaged("there is a snapshot, but the log after it is missing"));
        }
        let voter = Voter { broker: setup.broker, address: setup.address.clone() };
        prepare_single_voter(&log, &mut replayed, id, is_new.then_some(voter))?;
    } else {
        // Leadership does not survive a restart: the new process must win an election like any other voter.
        let vote = record.vote.map(|mut vote| {
            vote.committed &= vote.leader_id.voted_for != id;
            vote
        });
        log.set_record(VoterRecord { node: id, vote, ..record }, !has_record)?;
    }
    let applied = if is_single_voter { replayed } else { snapshotted.clone().unwrap_or_default() };
    let disk = Arc::clone(&setup.disk);
    let path = setup.path.clone();
    let machine = StateMachine::new(applied, snapshotted, Arc::clone(publisher), log.clone(), disk, path);
    Ok(Opened { id, log, machine, is_single_voter, cluster })
}

pub(in crate::raft) fn new_node_id() -> NodeId {
    Uuid::new_v4().as_u64_pair().0.max(1)
}

/// Whether this is the only voter. Holding a single voter's log is not enough, because this broker may have crashed
/// while joining that voter.
fn is_only_voter(setup: &MetadataSetup, record: &VoterRecord, replayed: &AppliedState) -> bool {
    let members = replayed.members.membership();
    let mut nodes = members.nodes().map(|(node, _)| *node);
    match (members.get_joint_config().len(), nodes.next(), nodes.next()) {
        // A node that has voted has had peers. A cluster without a membership entry predates quorums and had one
        // broker.
        (0, ..) => {
            let is_only_listed = setup.voters.iter().all(|voter| voter.broker == setup.broker);
            record.vote.is_none() && (replayed.state.index.get() > 0 || is_only_listed)
        }
        // A voter that never had peers has no voter file.
        (1, Some(only), None) => record.node == 0 || record.node == only,
        _ => false,
    }
}

/// Prepares the election that starts a single voter's next term. A `founder` first appends the membership, in the last term
/// that its directory has seen.
fn prepare_single_voter(
    log: &LogStore,
    machine: &mut AppliedState,
    id: NodeId,
    founder: Option<Voter>,
) -> Result<(), MetadataError> {
    let last = log.last();
    let voted = log.record().vote.map_or(0, |vote| vote.leader_id.term);
    let term = last.map_or(0, |last| last.leader_id.term).max(voted);
    if let Some(voter) = founder {
        let payload = EntryPayload::Membership(Membership::from(BTreeMap::from([(id, voter)])));
        let entry = Entry { log_id: log_id(term, next_index(last.as_ref())), payload };
        log.append_one(&entry)?;
        machine.apply(&entry, &mut Vec::new()).map_err(MetadataError::Quorum)?;
    }
    // On a full disk the Raft core would wait indefinitely with the term's first entry, so fail here.
    log.reserve_blank_entry()?;
    log.set_record(VoterRecord { node: id, vote: Some(Vote::new(term, id)), ..log.record() }, false)?;
    Ok(())
}

fn damaged(path: &Path, detail: String) -> MetadataError {
    MetadataError::Damaged { file: path.to_path_buf(), detail }
}

pub(in crate::raft) fn load(
    setup: &MetadataSetup,
    flushes: &Arc<Flushes>,
) -> Result<StoredState, MetadataError> {
    let disk = &setup.disk;
    let path = &setup.path;
    disk.create_dir(path)?;
    // First, because an interrupted reset leaves a mix of old and recovered files.
    reset_file::finish(setup, flushes)?;
    let copies = snapshot::read(&**disk, path)?;
    let record = VoterRecord::read(&**disk, path)?;
    let (store, report) = open_store(setup, flushes)?;
    reject_suspect_log(path, &report)?;
    let mut log = match store.log_ids().last().and_then(|last| store.log(*last)) {
        Some(log) => log,
        None if copies.state.is_some() || !copies.problems.is_empty() => {
            return Err(damaged(path, "there is a snapshot, but the log after it is missing".into()));
        }
        None => store.create_log(LOG, Offset::ZERO, log_options())?,
    };
    log.set_options(log_options());
    for problem in &copies.problems {
        tracing::warn!("metadata: {problem}; the other copy or the log has everything");
    }
    let snapshotted = copies.state.map(|(state, position)| AppliedState::of(state, position.as_ref()));
    let mut voter_record = record.unwrap_or_default();
    voter_record.purged = voter_record.purged.or_else(|| infer_purge_point(&log));
    let snapshot_last = snapshotted.as_ref().and_then(|snapshotted| snapshotted.last);
    let is_past_snapshot =
        |purged: &LogId| purged.index > 0 && purged.index >= next_index(snapshot_last.as_ref());
    if let Some(purged) = voter_record.purged.filter(is_past_snapshot) {
        let problems: Vec<_> = copies.problems.iter().map(ToString::to_string).collect();
        let start = log.start();
        let problems = problems.join("; ");
        if record.is_none() || offset_of(&purged) < log.end() {
            let detail = format!("commands from {start} on do not follow a snapshot. {problems}");
            return Err(damaged(path, detail));
        }
        tracing::warn!(
            "metadata: the snapshot received from the leader is missing and will be sent again. {problems}"
        );
        log = reset_log_to_snapshot(&store, log, snapshot_last)?;
        // Replace the record after the log. Until then, the old purge point makes a restart repeat this repair.
        voter_record = VoterRecord { node: new_node_id(), purged: snapshot_last, ..voter_record };
        store.with_reserve(|| voter_record.write(&**disk, path))?;
    }
    if let Some(snapshotted) = snapshotted.as_ref().filter(|_| !copies.both_current) {
        // One copy was missing or outdated. Restore both before anything relies on them.
        rewrite_snapshot(setup, &store, snapshotted)?;
    }
    let log = LogStore::open(LogParts {
        store,
        log,
        disk: Arc::clone(disk),
        path: path.clone(),
        clock: Arc::clone(&setup.clock),
        driver: setup.driver,
        flushes: Arc::clone(flushes),
        record: voter_record,
    })
    .map_err(|error| damaged(path, error.to_string()))?;
    let replayed = replay(path, &log, snapshotted.clone().unwrap_or_default())?;
    Ok(StoredState { log, snapshotted, replayed, has_record: record.is_some() })
}

/// Resets the log to follow the existing snapshot. The caller takes a new node id, because this node has lost entries:
/// an earlier build purged the log before the leader's snapshot was on disk. A log's start offset never decreases, so a
/// new log may have to replace it.
fn reset_log_to_snapshot(store: &Store, log: Log, snapshotted: Option<LogId>) -> Result<Log, MetadataError> {
    let next = snapshotted.map_or(Offset::ZERO, |snapshotted| Offset(offset_of(&snapshotted).get() + 1));
    if log.start() <= next {
        return Ok(log);
    }
    let new_log = store.create_log(StoreLogId(log.id().get() + 1), next, log_options())?;
    store.sync()?;
    Ok(new_log)
}

/// Infers the purge point for the first version, which had no voter file, started at entry 1 and used a single term.
fn infer_purge_point(log: &Log) -> Option<LogId> {
    let before = u64::try_from(log.start().get()).ok()?.checked_sub(1)?;
    Some(log_id(u64::from(before > 0), before))
}

fn rewrite_snapshot(
    setup: &MetadataSetup,
    store: &Store,
    snapshotted: &AppliedState,
) -> Result<(), MetadataError> {
    let position = snapshotted.position();
    let write = || snapshot::write(&*setup.disk, &setup.path, &snapshotted.state, position.as_ref());
    match store.with_reserve(write) {
        Err(error) if error.kind == DiskErrorKind::NoSpace => {
            tracing::warn!("metadata: no space to rewrite the lost copy of the snapshot: {error}");
            Ok(())
        }
        result => Ok(result?),
    }
}

/// Applies all entries after the snapshot, committed or not. On a single voter all of them are committed.
fn replay(path: &Path, log: &LogStore, mut machine: AppliedState) -> Result<AppliedState, MetadataError> {
    let mut outcomes = Vec::new();
    let purged = next_index(log.record().purged.as_ref());
    let mut next = next_index(machine.last.as_ref()).max(purged);
    let end = next_index(log.last().as_ref());
    while next < end {
        let entries = log.read(next, end, READ_BYTES).map_err(|error| damaged(path, error.to_string()))?;
        if entries.is_empty() {
            return Err(damaged(path, format!("nothing can be read at entry {next}")));
        }
        for entry in &entries {
            let index = entry.log_id.index;
            if index != next {
                return Err(damaged(path, format!("entry {next} is missing, {index} follows")));
            }
            let directory = path.to_path_buf();
            machine.apply(entry, &mut outcomes).map_err(|detail| MetadataError::Command {
                directory,
                index,
                detail,
            })?;
            next += 1;
        }
        outcomes.clear();
    }
    Ok(machine)
}

/// Rejects a log that may lack synced entries. It would yield an earlier state, and ids would be assigned twice.
fn reject_suspect_log(path: &Path, report: &RecoveryReport) -> Result<(), MetadataError> {
    for problem in &report.problems {
        tracing::warn!("metadata: {problem}");
    }
    if report.suspect_logs.is_empty() {
        return Ok(());
    }
    let reason = match report.problems.as_slice() {
        [] => "an earlier start found the journal damaged".to_owned(),
        problems => problems.join("; "),
    };
    Err(damaged(path, format!("commands that were synced may be missing: {reason}")))
}
