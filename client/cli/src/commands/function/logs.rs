//! `cairn function logs`: prints the lines that the workers keep for a function.

use super::target::Named;
use crate::support::{failure::Failure, session::Session, table::printable, values};
use cairn_function::{PoolError, StatusReader};
use cairn_pool::FunctionView;
use serde_json::json;
use std::collections::BTreeMap;

pub(super) async fn run(
    Named { name, pool }: &Named,
    follow: bool,
    session: &Session,
) -> Result<(), Failure> {
    let mut state = cairn_function::read_definitions(&session.client, &pool.pool).await?;
    let mut reader = StatusReader::open(&session.client, &pool.pool, &mut state).await?;
    let mut next_sequences = BTreeMap::new();
    loop {
        let view = state.function(name, values::now_ms());
        print_new_lines(
            &view.ok_or_else(|| PoolError::UnknownFunction(name.clone()))?,
            &mut next_sequences,
            session,
        )?;
        match reader.as_mut().filter(|_| follow) {
            Some(reader) => reader.update(&mut state).await?,
            None if next_sequences.is_empty() => break session.output.print_note("no log lines yet"),
            None => break,
        }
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
