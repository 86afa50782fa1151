//! Compares a store with the model to find which allowed state each log is in. A log that matches none violates I34
//! (recovery yields a prefix that covers the durable end), I35 (truncated records never reappear), I39 (the start
//! offset never decreases) or I17 (leader epochs).

use super::{
    compaction::Coverage,
    model::{LogModel, Model},
};
use anyhow::{Context, Result, anyhow, ensure};
use bytes::{Bytes, BytesMut};
use cairn_base::ids::{LeaderEpoch, LogId, Offset};
use cairn_storage::{Log, Residency, Store};
use std::collections::BTreeMap;

/// The observed state of a log.
#[derive(Debug)]
struct Observed {
    start: i64,
    end: i64,
    bytes: Bytes,
}

/// Returns the model state that each log matches. Fails if a log matches no allowed state.
pub(super) fn match_states(store: &Store, model: &Model) -> Result<BTreeMap<u64, LogModel>> {
    let known: BTreeMap<u64, _> = model.histories().collect();
    for id in store.log_ids() {
        ensure!(known.contains_key(&id.get()), "log {id} exists and was never created");
    }
    let mut states = BTreeMap::new();
    for (id, history) in known {
        let observed =
            store.log(LogId(id)).map(|log| observe(&log).map(|observed| (log, observed))).transpose();
        let observed = observed.with_context(|| format!("log {id}"))?;
        let Some((log, observed)) = observed else {
            let may_be_absent = history.allowed().any(|state| state.is_none());
            ensure!(may_be_absent, "log {id} is gone; allowed is {}", describe(history.allowed()));
            continue;
        };
        let found = history.allowed().flatten().find(|state| matches(state, &log, &observed));
        let mut state = found.cloned().ok_or_else(|| {
            let start = observed.start;
            let end = observed.end;
            let bytes = observed.bytes.len();
            let allowed = describe(history.allowed());
            let newest = history.allowed().flatten().next();
            let reason =
                newest.and_then(|state| state.check_batches(&observed.bytes, Coverage::Everything).err());
            let reason = reason.map(|reason| format!("; of the newest: {reason:#}")).unwrap_or_default();
            anyhow!(
                "log {id} shows {start}..{end} ({bytes} bytes, {}), allowed is {allowed}{reason}",
                describe_epochs(&log)
            )
        })?;
        let written = state.written_epochs().to_vec();
        state.epochs = written;
        state.advance_start(observed.start);
        state.start_max = state.start;
        ensure!(log.durable().get() == observed.end, "log {id}: what was recovered is not durable");
        ensure!(log.stored_high_watermark() <= log.end(), "log {id}: a high watermark above the end");
        ensure!(log.damaged_ranges().is_empty(), "log {id}: damage {:?}", log.damaged_ranges());
        states.insert(id, state);
    }
    Ok(states)
}

fn observe(log: &Log) -> Result<Observed> {
    let start = log.start();
    let end = log.end();
    Ok(Observed { start: start.get(), end: end.get(), bytes: read_all(log, start, end)? })
}

/// Reads all batches, starting with the one that contains `start`.
pub(super) fn read_all(log: &Log, start: Offset, end: Offset) -> Result<Bytes> {
    let mut offset = start;
    let mut bytes = BytesMut::new();
    while offset < end {
        let run =
            log.read(offset, end, 4_096, Residency::MayBlock).with_context(|| format!("offset {offset}"))?;
        ensure!(run.next_offset > offset && run.next_offset <= end, "reading at {offset} leads to {run:?}");
        bytes.extend_from_slice(&run.bytes);
        offset = run.next_offset;
    }
    Ok(bytes.freeze())
}

fn matches(state: &LogModel, log: &Log, observed: &Observed) -> bool {
    if observed.end != state.end || !(state.start..=state.start_max).contains(&observed.start) {
        return false;
    }
    let mut state = state.clone();
    state.advance_start(observed.start);
    state.check_batches(&observed.bytes, Coverage::Everything).is_ok() && epochs_match(&state, log)
}

fn epochs_match(state: &LogModel, log: &Log) -> bool {
    let written = state.written_epochs();
    written.iter().enumerate().all(|(index, (epoch, _))| {
        let end = written.get(index + 1).map_or(state.end, |(_, next)| *next);
        log.end_offset_for(LeaderEpoch(*epoch)) == Some((LeaderEpoch(*epoch), Offset(end)))
    })
}

fn describe_epochs(log: &Log) -> String {
    let ends: Vec<_> = (0..=log.latest_epoch().map_or(-1, LeaderEpoch::get))
        .filter_map(|epoch| log.end_offset_for(LeaderEpoch(epoch)))
        .map(|(epoch, end)| (epoch.get(), end.get()))
        .collect();
    let ends = ends.get(ends.len().saturating_sub(5)..).unwrap_or_default();
    format!("epoch ends {ends:?}")
}

fn describe<'a>(states: impl Iterator<Item = Option<&'a LogModel>>) -> String {
    let describe_state = |state: Option<&LogModel>| match state {
        None => "absent".to_string(),
        Some(state) => {
            let bytes: usize = state.batches.iter().map(|batch| batch.bytes.len()).sum();
            let start_max =
                if state.start_max > state.start { format!("..={}", state.start_max) } else { String::new() };
            format!("{}{start_max}..{} ({bytes} bytes, epochs {:?})", state.start, state.end, state.epochs)
        }
    };
    states.map(describe_state).collect::<Vec<_>>().join(", or ")
}
