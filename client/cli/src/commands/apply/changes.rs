//! Makes a plan's changes of topics, users, ACLs, quotas and groups. Changes of one kind and phase are made together.

use super::plan::{Plan, Step};
use crate::support::{failure::Failure, session::Session, table::counted};
use cairn_client::{Admin, AdminError, Change, SettingsChange};
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// The most requests in flight for changes that count or delete records, which a batch cannot carry.
pub(super) const CONCURRENT_REQUESTS: usize = 32;

/// Makes the changes, and adds their number to `made`. After a failure, it starts no change of a later kind or phase. Returns the
/// broker's notes.
pub(super) async fn execute(
    steps: &[Step],
    plan: &Plan,
    made: &mut u64,
    session: &Session,
) -> Result<BTreeSet<String>, Failure> {
    let admin = session.client.admin();
    let confirmed: BTreeSet<&String> = plan.data_loss.iter().collect();
    let mut notes = BTreeSet::new();
    for steps in steps.chunk_by(|first, second| plan.are_independent(first, second)) {
        let mut failure = None;
        for (step, result) in Box::pin(execute_together(steps, &confirmed, &admin)).await {
            match result {
                Ok(step_notes) => {
                    notes.extend(step_notes);
                    *made += step.differences.len() as u64;
                }
                Err(error) => failure = failure.or(Some((step, error))),
            }
        }
        if let Some((step, error)) = failure {
            return Err(stopped(&subject(step), &error.into(), *made));
        }
    }
    Ok(notes)
}

/// Makes independent changes. The topics that are `confirmed` may lose records.
async fn execute_together<'a>(
    steps: &'a [Step],
    confirmed: &BTreeSet<&String>,
    admin: &Admin,
) -> Vec<(&'a Step, Result<BTreeSet<String>, AdminError>)> {
    let mut batched = Vec::new();
    let mut with_consent = Vec::new();
    for step in steps {
        let is_confirmed = step.differences.iter().any(|difference| confirmed.contains(&difference.name));
        match &step.change {
            Change::AlterTopic(alteration) if is_confirmed => {
                with_consent.push((step, SettingsChange::topic(alteration.clone()).allow_data_loss(true)));
            }
            _ => batched.push(step),
        }
    }
    let changes = Vec::from_iter(batched.iter().map(|step| step.change.clone()));
    let mut results = Vec::from_iter(batched.into_iter().zip(admin.make_changes(&changes).await));
    for chunk in with_consent.chunks(CONCURRENT_REQUESTS) {
        // No further records are deleted once the run has failed.
        if results.iter().any(|(_, result)| result.is_err()) {
            break;
        }
        let outcomes = join_all(chunk.iter().map(|(_, change)| admin.change_settings(change.clone()))).await;
        let outcomes = outcomes.into_iter().map(|outcome| outcome.map(|_| BTreeSet::new()));
        results.extend(chunk.iter().map(|(step, _)| *step).zip(outcomes));
    }
    results
}

pub(super) fn subject(step: &Step) -> String {
    match step.differences.as_slice() {
        [only] => format!("{} {}", only.kind, only.name),
        _ => "new ACLs".into(),
    }
}

pub(super) fn stopped(subject: &str, cause: &Failure, made: u64) -> Failure {
    Failure::new(cause.exit, format!("{subject}: {}", cause.message))
        .advise(format!("stopped after {}; run the command again to make the rest", counted(made, "change")))
        .detail("changes_made", made)
}
