//! Runs the import of a hosted registry's schemas, and lets a promotion wait for it.
//!
//! Only the running link can reach the registry. A promotion therefore stores a numbered request, and the link stores that
//! number after an import that began later. Neither depends on the other's clock.

use crate::{context::Context, error::LinkError};
use cairn_link_state::{Activity, Change, Entry, LINK_SCOPE, LinkHealth, State};
use futures_util::future::LocalBoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Each import reads the registry's whole list, so without a request it happens only at every sixth refresh.
const REFRESHES_PER_IMPORT: u32 = 6;
const REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Imports the schemas of a registry whose topic cannot be linked.
pub trait SchemaImporter {
    /// Imports all versions that the registry has now. The error describes what failed, or cannot be kept.
    fn import(&self) -> LocalBoxFuture<'_, Result<(), String>>;
}

/// Returns the changes that record whether a starting link imports schemas. `None` changes nothing.
pub(crate) fn on_start(state: &State, imports: Option<bool>) -> Vec<Change> {
    match (state.schemas_imported(), imports) {
        (None, Some(true)) => vec![Change::set(LINK_SCOPE, Entry::SchemasImported(0))],
        (Some(number), Some(false)) => vec![Change::remove(LINK_SCOPE, &Entry::SchemasImported(number))],
        _ => Vec::new(),
    }
}

/// Imports until the future is dropped, and reports each failure as a problem.
pub(crate) async fn follow(
    context: &Context,
    importer: &dyn SchemaImporter,
    refresh_interval: Duration,
) -> ! {
    loop {
        let number = context.store.with(State::schemas_requested);
        let mut result = importer.import().await;
        let answer = Change::set(LINK_SCOPE, Entry::SchemasImported(number));
        if result.is_ok() && !context.store.with(|state| state.has(&answer)) {
            result = context.store.write(vec![answer]).await.map_err(|error| error.to_string());
        }
        context.status.set_problem(Activity::CopySchemas, "", result.err());
        let imported_at = Instant::now();
        while imported_at.elapsed() < refresh_interval.saturating_mul(REFRESHES_PER_IMPORT)
            && context.store.with(State::schemas_requested) == number
        {
            sleep(REQUEST_POLL_INTERVAL).await;
            // The watcher reports a state that cannot be read.
            drop(context.store.refresh().await);
            // Another instance may have started with `--no-registry`. A promotion must still wait for this one.
            if context.store.with(State::schemas_imported).is_none() {
                drop(context.store.write(context.store.with(|state| on_start(state, Some(true)))).await);
            }
        }
    }
}

/// Fails if the link imports schemas, and would not answer a request now.
pub(crate) fn check_importer(state: &State, now_ms: u64) -> Result<(), LinkError> {
    let Some(view) = state.schemas_imported().and_then(|_| state.view("", now_ms)) else { return Ok(()) };
    let reason = match view.problems.iter().find(|problem| problem.activity == Activity::CopySchemas) {
        _ if matches!(view.state, LinkHealth::Stale | LinkHealth::Finished) => {
            "the link imports schemas from a registry, but does not run".to_owned()
        }
        Some(problem) => problem.to_string(),
        None => return Ok(()),
    };
    Err(LinkError::blocked(
        reason,
        "let `cairn link run --registry` complete its import, or add --skip-schemas",
    ))
}

/// Requests an import if the link has an importer, and returns the request's number.
pub(crate) async fn request(context: &Context) -> Result<u64, LinkError> {
    context.store.update(|state| Ok(next_request(state))).await?;
    Ok(context.store.with(State::schemas_requested))
}

fn next_request(state: &State) -> Vec<Change> {
    let Some(imported) = state.schemas_imported() else { return Vec::new() };
    let number = imported.max(state.schemas_requested()).saturating_add(1);
    vec![Change::set(LINK_SCOPE, Entry::SchemasRequested(number))]
}

/// Returns whether the request with this number needs no further wait.
pub(crate) fn is_imported(state: &State, number: u64) -> bool {
    state.schemas_imported().is_none_or(|imported| imported >= number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_link_state::{Definition, Heartbeat, Problem, SourceKind};
    use std::collections::BTreeMap;

    fn started(has_importer: bool, problems: Vec<Problem>) -> State {
        let definition = Definition {
            source_kind: SourceKind::Kafka,
            source_cluster: "c".into(),
            groups: None,
            settings: BTreeMap::new(),
            expects_acls: false,
            expects_regex: false,
            exclude: None,
        };
        let heartbeat = Heartbeat {
            time_ms: 0,
            interval_ms: 5000,
            has_exited: false,
            problems,
            omitted_problems: 0,
            acl_differences: Vec::new(),
            options: std::collections::BTreeSet::new(),
        };
        let mut state = State::default();
        state.apply(Change::set(LINK_SCOPE, Entry::Link(definition)));
        state.apply(Change::set(LINK_SCOPE, Entry::Heartbeat(heartbeat)));
        for change in on_start(&state, Some(has_importer)) {
            state.apply(change);
        }
        state
    }

    #[test]
    fn only_an_import_that_began_after_a_request_answers_it() {
        let mut state = started(true, Vec::new());
        for number in [1, 2] {
            let change = next_request(&state).remove(0);
            state.apply(change);
            assert_eq!(state.schemas_requested(), number);
            assert!(!is_imported(&state, number));
            state.apply(Change::set(LINK_SCOPE, Entry::SchemasImported(number)));
            assert!(is_imported(&state, number));
        }
        assert!(on_start(&state, None).is_empty());
        let change = on_start(&state, Some(false)).remove(0);
        state.apply(change);
        assert!(next_request(&state).is_empty() && is_imported(&state, 3));
    }

    #[test]
    fn importer_that_is_stale_or_fails_blocks_a_promotion() {
        let problem = Problem {
            activity: Activity::CopySchemas,
            name: String::new(),
            reason: "down".into(),
            since_ms: 0,
        };
        assert!(check_importer(&started(true, Vec::new()), 0).is_ok());
        assert!(check_importer(&started(true, Vec::new()), 99_000).is_err());
        assert!(check_importer(&started(true, vec![problem]), 0).is_err());
        assert!(check_importer(&started(false, Vec::new()), 99_000).is_ok());
    }
}
