//! `cairn function logs`: prints the lines that the workers keep for a function.

use super::target::Named;
use crate::support::{failure::Failure, session::Session, table::printable, values};
use cairn_function::{PoolError, StatusReader, decrypt, read_definitions};
use cairn_pool::FunctionView;
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout_at};

/// How often `--follow` checks whether the function has been deleted, or deleted and deployed again.
const DEFINITION_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(
    Named { name, pool }: &Named,
    follow: bool,
    session: &Session,
) -> Result<(), Failure> {
    let mut state = read_definitions(&session.client, &pool.pool).await?;
    let mut reader = StatusReader::open(&session.client, &pool.pool, &mut state).await?;
    let mut next_sequences = BTreeMap::new();
    let mut incarnation = None;
    let mut deadline = Instant::now() + DEFINITION_INTERVAL;
    loop {
        decrypt(&session.client, &mut state, Some(name.as_str())).await?;
        let view =
            state.function(name, values::now_ms()).ok_or_else(|| PoolError::UnknownFunction(name.clone()))?;
        let current = view.definition.as_ref().map(|definition| definition.incarnation);
        if std::mem::replace(&mut incarnation, current) != current {
            next_sequences.clear();
        }
        print_new_lines(&view, &mut next_sequences, session)?;
        let Some(reader) = reader.as_mut().filter(|_| follow) else { break };
        if let Ok(updated) = timeout_at(deadline, reader.update(&mut state)).await {
            updated?;
        }
        if Instant::now() >= deadline {
            state.definitions = read_definitions(&session.client, &pool.pool).await?.definitions;
            deadline = Instant::now() + DEFINITION_INTERVAL;
        }
    }
    if next_sequences.is_empty() {
        session.output.print_note("no log lines yet");
    }
    Ok(())
}

/// `next_sequences` has the sequence after the last printed line of each worker.
fn print_new_lines(
    view: &FunctionView,
    next_sequences: &mut BTreeMap<String, u64>,
    session: &Session,
) -> Result<(), Failure> {
    let mut lines = view.logs();
    lines.retain(|(worker, line)| next_sequences.get(*worker).is_none_or(|next| line.sequence >= *next));
    for (worker, line) in lines {
        let next = next_sequences.entry(worker.to_owned()).or_insert(line.sequence);
        if line.sequence > *next {
            session.output.print_note(&format!(
                "note: {} dropped {} lines",
                printable(worker),
                line.sequence - *next
            ));
        }
        *next = line.sequence.saturating_add(1).max(*next);
        let value = json!({
            "worker": worker,
            "sequence": line.sequence,
            "timestamp_ms": line.timestamp_ms,
            "text": line.text,
        });
        let time = values::format_timestamp(line.timestamp_ms);
        session.output.print(&value, || printable(&format!("{time} {worker} {}", line.text)) + "\n")?;
    }
    Ok(())
}
