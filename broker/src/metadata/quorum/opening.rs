//! Opens a metadata directory: snapshot, log, votes. What it cannot read in full it refuses, naming the file: a state that
//! silently went back would reuse numbers, and a forgotten vote could make two leaders. A directory of the first version is
//! that of a lone voter, and goes on as one.

use super::{
    fencing,
    flushes::Flushes,
    log_store::{LogParts, LogStore, offset_of},
    machine::{Audience, Machine},
    reset,
    state_machine::StateMachine,
    types::{Entry, LogId, Membership, NodeId, Vote, log_id, next_index},
    voter_file::VoterRecord,
};
use crate::{
    disk::DiskErrorKind,
    ids::{ClusterId, LogId as StoreLogId, Offset},
    metadata::{MetadataError, MetadataSetup, Voter, snapshot},
    storage::{
        JournalOptions, Log, LogOptions, RecoveryReport, ScrubOptions, Store, StoreOptions, StoreSetup,
        TailOptions,
    },
};
use openraft::EntryPayload;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};
use uuid::Uuid;

/// The log of a new metadata store. The one with the greatest number counts.
const LOG: StoreLogId = StoreLogId(1);
const READ_BYTES: usize = 4 << 20;

/// A directory, ready to take part.
pub(in crate::metadata) struct Opened {
    pub(in crate::metadata) id: NodeId,
    pub(in crate::metadata) log: LogStore,
    pub(in crate::metadata) machine: StateMachine,
    /// The only member of its quorum: everything in its log is committed, and it leads from the first moment.
    pub(in crate::metadata) alone: bool,
    /// The cluster that the snapshot or the log names.
    pub(in crate::metadata) cluster: Option<ClusterId>,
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

pub(super) fn log_options() -> LogOptions {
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

/// What lies in the directory.
pub(super) struct Found {
    pub(super) log: LogStore,
    /// Of the snapshot, if there is one.
    kept: Option<Machine>,
    /// It with every entry behind it.
    pub(super) full: Machine,
    has_record: bool,
}

pub(in crate::metadata) fn open(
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
        return Err(damaged("the file \"voter\" is missing: whom it voted for is not known"));
    }
    let id = match members.nodes().next() {
        Some((only, _)) if alone => *only,
        _ if record.node != 0 => record.node,
        _ => new_node(),
    };
    if alone {
        if log.last() < full.last {
            return Err(damaged("there is a snapshot, but the log behind it is gone"));
        }
        let voter = Voter { broker: setup.broker, address: setup.address.clone() };
        lead(&log, &mut full, id, is_new.then_some(voter))?;
    } else {
        // A leader leads for one life of its process: its next one asks for votes as everybody does.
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

pub(super) fn new_node() -> NodeId {
    Uuid::new_v4().as_u64_pair().0.max(1)
}

/// Whether this is the only voter, so that nobody else decides. What it has of a lone voter's log makes it none: it may have ended
/// while it joined that one.
fn is_alone(setup: &MetadataSetup, record: &VoterRecord, full: &Machine) -> bool {
    let members = full.members.membership();
    let mut nodes = members.nodes().map(|(node, _)| *node);
    match (members.get_joint_config().len(), nodes.next(), nodes.next()) {
        // Who has voted has heard of others. One that knows a cluster, from before there were quorums, was alone.
        (0, ..) => {
            let is_listed_alone = setup.voters.iter().all(|voter| voter.broker == setup.broker);
            record.vote.is_none() && (full.state.index.get() > 0 || is_listed_alone)
        }
        // One that never had company needs no file.
        (1, Some(only), None) => record.node == 0 || record.node == only,
        _ => false,
    }
}

/// A lone voter begins its next term with an entry of its own. Its vote needs no file: the entry says the term, and whatever
/// others could hear of it is synced behind that entry.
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

pub(super) fn open_store(
    setup: &MetadataSetup,
    flushes: &Arc<Flushes>,
) -> Result<(Store, RecoveryReport), MetadataError> {
    Ok(Store::open(StoreSetup {
        disk: Arc::clone(&setup.disk),
        path: setup.path.clone(),
        options: store_options(setup.options.scrub.clone()),
        clock: Arc::clone(&setup.clock),
        driver: setup.driver,
        listener: Arc::clone(flushes) as Arc<dyn crate::storage::StoreListener>,
    })?)
}

pub(super) fn find(setup: &MetadataSetup, flushes: &Arc<Flushes>) -> Result<Found, MetadataError> {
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
            return Err(damaged(path, "there is a snapshot, but the log behind it is gone".into()));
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
            "metadata: the snapshot that others sent is not there, they send it again. {problems}"
        );
        log = go_back(&store, log, last_kept)?;
        known = VoterRecord { node: new_node(), purged: last_kept, ..known };
        store.with_reserve(|| known.write(&**disk, path))?;
    }
    if let Some(kept) = kept.as_ref().filter(|_| !found.whole) {
        // One copy was lost or older: two again, before anything relies on them.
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

/// The log behind the snapshot that is there, for another node: this one has lost entries. An earlier build cut the log off before the
/// next snapshot, which a leader had sent, was on disk. Since a log's start never falls, another log may have to take its place.
fn go_back(store: &Store, log: Log, kept: Option<LogId>) -> Result<Log, MetadataError> {
    let next = kept.map_or(Offset::ZERO, |kept| Offset(offset_of(&kept).get() + 1));
    if log.start() <= next {
        return Ok(log);
    }
    let again = store.create_log(StoreLogId(log.id().get() + 1), next, log_options())?;
    store.sync()?;
    Ok(again)
}

/// The first version kept no record: it began at entry 1, and had but one term.
fn first_cut(log: &Log) -> Option<LogId> {
    let before = u64::try_from(log.start().get()).ok()?.checked_sub(1)?;
    Some(log_id(u64::from(before > 0), before))
}

fn write_again(setup: &MetadataSetup, store: &Store, kept: &Machine) -> Result<(), MetadataError> {
    let point = kept.point();
    let write = || snapshot::write(&*setup.disk, &setup.path, &kept.state, point.as_ref());
    match store.with_reserve(write) {
        Err(error) if error.kind == DiskErrorKind::NoSpace => {
            tracing::warn!("metadata: no space to write the lost copy of the snapshot again: {error}");
            Ok(())
        }
        result => Ok(result?),
    }
}

/// Everything behind the snapshot, committed or not: for a lone voter all of it is.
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

/// A log that may lack what was synced would give an earlier state: numbers would be given twice.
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
