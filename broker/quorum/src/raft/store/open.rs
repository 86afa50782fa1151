//! Opens a metadata directory: snapshot, log and vote. Fails, naming the file, if anything cannot be read in full. A
//! state that silently rolled back would reuse ids, and a forgotten vote could elect two leaders. A directory of the
//! first version opens as a single voter.

use super::{
    applier::{Audience, Machine},
    flushes::Flushes,
    log_store::{LogParts, LogStore, offset_of},
    reset,
    state_machine::StateMachine,
    voter_file::VoterRecord,
};
use crate::{
    MetadataError, MetadataSetup, Voter,
    raft::{
        codec::types::{Entry, LogId, Membership, NodeId, Vote, log_id, next_index},
        fencing,
    },
    snapshot,
};
use cairn_base::ids::{ClusterId, LogId as StoreLogId, Offset};
use cairn_disk::DiskErrorKind;
use cairn_storage::{
    JournalOptions, Log, LogOptions, RecoveryReport, ScrubOptions, Store, StoreOptions, StoreSetup,
    TailOptions,
};
use openraft::EntryPayload;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};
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
    pub(crate) alone: bool,
    /// The cluster that the snapshot or the log names.
    pub(crate) cluster: Option<ClusterId>,
}

fn store_options(scrub: ScrubOptions) -> StoreOptions {
    StoreOptions {
        tail: TailOptions::none(),
        journal: JournalOptions {
            ring_bytes_max: 64 << 20,
            file_bytes_first: 1 << 20,
            file_bytes_max: 8 << 20,
            group_bytes_max: 4 << 20,
            queue_bytes_max: 8 << 20,
            ..JournalOptions::default()
        },
        checkpoint_after_bytes: 8 << 20,
        allocate_bytes_max: 1 << 20,
        open_segments_max: 16,
        reserve_bytes: 1 << 20,
        reserve_for_appends: true,
        scrub,
        ..StoreOptions::default()
    }
}

pub(in crate::raft) fn log_options() -> LogOptions {
    LogOptions {
        segment_bytes: 4 << 20,
        segment_ms: None,
        retention_bytes: None,
        retention_ms: None,
        compaction: None,
        batch_bytes_max: super::log_store::ENTRY_BYTES_MAX + 4096,
        stamp_append_time: false,
        syncs_at_once: false,
    }
}

/// The content of the directory.
pub(in crate::raft) struct Found {
    pub(in crate::raft) log: LogStore,
    /// The state in the snapshot, if there is one.
    kept: Option<Machine>,
    /// The snapshot's state with all later entries applied.
    pub(in crate::raft) full: Machine,
    has_record: bool,
}

pub(crate) fn open(
    setup: &MetadataSetup,
    flushes: &Arc<Flushes>,
    audience: &Arc<Audience>,
) -> Result<Opened, MetadataError> {
    let Found { log, kept, mut full, has_record } = find(setup, flushes)?;
    fencing::refuse_fenced(setup, full.last)?;
    let cluster = full.state.cluster;
    let damaged = |detail: &str| damaged(&setup.path, detail.into());
    let members = full.members.membership();
    let is_new = members.get_joint_config().is_empty();
    let record = log.record();
    let alone = is_alone(setup, &record, &full);
    if !is_new && !alone && !has_record {
        return Err(damaged("the file \"voter\" is missing, so this voter's last vote is unknown"));
    }
    let id = match members.nodes().next() {
        Some((only, _)) if alone => *only,
        _ if record.node != 0 => record.node,
        _ => new_node(),
    };
    if alone {
        if log.last() < full.last {
            return Err(damaged("there is a snapshot, but the log after it is missing"));
        }
        let voter = Voter { broker: setup.broker, address: setup.address.clone() };
        lead(&log, &mut full, id, is_new.then_some(voter))?;
    } else {
        // Leadership does not survive a restart: the new process must win an election like any other voter.
        let vote = record.vote.map(|mut vote| {
            vote.committed &= vote.leader_id.voted_for != Some(id);
            vote
        });
        log.remember(VoterRecord { node: id, vote, ..record }, !has_record)?;
    }
    let applied = if alone { full } else { kept.clone().unwrap_or_default() };
    let place = (Arc::clone(&setup.disk), setup.path.clone());
    let machine = StateMachine::new(applied, kept, Arc::clone(audience), log.clone(), place);
    Ok(Opened { id, log, machine, alone, cluster })
}

pub(in crate::raft) fn new_node() -> NodeId {
    Uuid::new_v4().as_u64_pair().0.max(1)
}

/// Whether this is the only voter. Holding a single voter's log is not enough, because this broker may have crashed
/// while joining that voter.
fn is_alone(setup: &MetadataSetup, record: &VoterRecord, full: &Machine) -> bool {
    let members = full.members.membership();
    let mut nodes = members.nodes().map(|(node, _)| *node);
    match (members.get_joint_config().len(), nodes.next(), nodes.next()) {
        // A node that has voted has had peers. A cluster without a membership entry predates quorums and had one
        // broker.
        (0, ..) => {
            let is_listed_alone = setup.voters.iter().all(|voter| voter.broker == setup.broker);
            record.vote.is_none() && (full.state.index.get() > 0 || is_listed_alone)
        }
        // A voter that never had peers has no voter file.
        (1, Some(only), None) => record.node == 0 || record.node == only,
        _ => false,
    }
}

/// Starts a single voter's next term by appending an entry. The vote needs no file: the entry records the term, and
/// anything that others could observe is synced after that entry.
fn lead(
    log: &LogStore,
    machine: &mut Machine,
    id: NodeId,
    founder: Option<Voter>,
) -> Result<(), MetadataError> {
    let last = log.last();
    let voted = log.record().vote.map_or(0, |vote| vote.leader_id.term);
    let term = last.map_or(0, |last| last.leader_id.term).max(voted) + 1;
    let payload = match founder {
        Some(voter) => EntryPayload::Membership(Membership::new(
            vec![BTreeSet::from([id])],
            BTreeMap::from([(id, voter)]),
        )),
        None => EntryPayload::Blank,
    };
    let entry = Entry { log_id: log_id(term, next_index(last.as_ref())), payload };
    log.append_one(&entry)?;
    machine.apply(&entry, &mut Vec::new()).map_err(MetadataError::Quorum)?;
    let vote = Some(Vote::new_committed(term, id));
    log.remember(VoterRecord { node: id, vote, ..log.record() }, false)?;
    Ok(())
}

fn damaged(path: &Path, detail: String) -> MetadataError {
    MetadataError::Damaged { file: path.to_path_buf(), detail }
}

pub(in crate::raft) fn open_store(
    setup: &MetadataSetup,
    flushes: &Arc<Flushes>,
) -> Result<(Store, RecoveryReport), MetadataError> {
    Ok(Store::open(StoreSetup {
        disk: Arc::clone(&setup.disk),
        path: setup.path.clone(),
        options: store_options(setup.options.scrub.clone()),
        clock: Arc::clone(&setup.clock),
        driver: setup.driver,
        listener: Arc::clone(flushes) as Arc<dyn cairn_storage::StoreListener>,
    })?)
}

pub(in crate::raft) fn find(setup: &MetadataSetup, flushes: &Arc<Flushes>) -> Result<Found, MetadataError> {
    let (disk, path) = (&setup.disk, &setup.path);
    disk.create_dir(path)?;
    reset::finish(setup, flushes)?;
    let found = snapshot::read(&**disk, path)?;
    let record = VoterRecord::read(&**disk, path)?;
    let (store, report) = open_store(setup, flushes)?;
    refuse_suspect(path, &report)?;
    let mut log = match store.log_ids().last().and_then(|last| store.log(*last)) {
        Some(log) => log,
        None if found.state.is_some() || !found.problems.is_empty() => {
            return Err(damaged(path, "there is a snapshot, but the log after it is missing".into()));
        }
        None => store.create_log(LOG, Offset::ZERO, log_options())?,
    };
    log.set_options(log_options());
    for problem in &found.problems {
        tracing::warn!("metadata: {problem}; the other copy or the log has everything");
    }
    let kept = found.state.map(|(state, point)| Machine::of(state, point.as_ref()));
    let mut known = record.unwrap_or_default();
    known.purged = known.purged.or_else(|| first_cut(&log));
    let last_kept = kept.as_ref().and_then(|kept| kept.last);
    let is_behind = |purged: &LogId| purged.index > 0 && purged.index >= next_index(last_kept.as_ref());
    if let Some(purged) = known.purged.filter(is_behind) {
        let problems: Vec<_> = found.problems.iter().map(ToString::to_string).collect();
        let (start, problems) = (log.start(), problems.join("; "));
        if record.is_none() || offset_of(&purged) < log.end() {
            let detail = format!("commands from {start} on do not follow a snapshot. {problems}");
            return Err(damaged(path, detail));
        }
        tracing::warn!(
            "metadata: the snapshot received from the leader is missing and will be sent again. {problems}"
        );
        log = go_back(&store, log, last_kept)?;
        known = VoterRecord { node: new_node(), purged: last_kept, ..known };
        store.with_reserve(|| known.write(&**disk, path))?;
    }
    if let Some(kept) = kept.as_ref().filter(|_| !found.whole) {
        // One copy was missing or outdated. Restore both before anything relies on them.
        write_again(setup, &store, kept)?;
    }
    let log = LogStore::open(LogParts {
        store,
        log,
        disk: Arc::clone(disk),
        path: path.clone(),
        clock: Arc::clone(&setup.clock),
        driver: setup.driver,
        flushes: Arc::clone(flushes),
        record: known,
        kept: last_kept,
    })
    .map_err(|error| damaged(path, error.to_string()))?;
    let full = replay(path, &log, kept.clone().unwrap_or_default())?;
    Ok(Found { log, kept, full, has_record: record.is_some() })
}

/// Resets the log to follow the existing snapshot. The caller takes a new node id, because this node has lost entries:
/// an earlier build purged the log before the leader's snapshot was on disk. A log's start offset never decreases, so a
/// new log may have to replace it.
fn go_back(store: &Store, log: Log, kept: Option<LogId>) -> Result<Log, MetadataError> {
    let next = kept.map_or(Offset::ZERO, |kept| Offset(offset_of(&kept).get() + 1));
    if log.start() <= next {
        return Ok(log);
    }
    let again = store.create_log(StoreLogId(log.id().get() + 1), next, log_options())?;
    store.sync()?;
    Ok(again)
}

/// Infers the purge point for the first version, which had no voter file, started at entry 1 and used a single term.
fn first_cut(log: &Log) -> Option<LogId> {
    let before = u64::try_from(log.start().get()).ok()?.checked_sub(1)?;
    Some(log_id(u64::from(before > 0), before))
}

fn write_again(setup: &MetadataSetup, store: &Store, kept: &Machine) -> Result<(), MetadataError> {
    let point = kept.point();
    let write = || snapshot::write(&*setup.disk, &setup.path, &kept.state, point.as_ref());
    match store.with_reserve(write) {
        Err(error) if error.kind == DiskErrorKind::NoSpace => {
            tracing::warn!("metadata: no space to rewrite the lost copy of the snapshot: {error}");
            Ok(())
        }
        result => Ok(result?),
    }
}

/// Applies all entries after the snapshot, committed or not. On a single voter all of them are committed.
fn replay(path: &Path, log: &LogStore, mut machine: Machine) -> Result<Machine, MetadataError> {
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
fn refuse_suspect(path: &Path, report: &RecoveryReport) -> Result<(), MetadataError> {
    for problem in &report.problems {
        tracing::warn!("metadata: {problem}");
    }
    if report.suspect_logs.is_empty() {
        return Ok(());
    }
    let why = match report.problems.as_slice() {
        [] => "an earlier start found the journal damaged".to_owned(),
        problems => problems.join("; "),
    };
    Err(damaged(path, format!("commands that were synced may be missing: {why}")))
}
