//! Stores the status of a running link.
//!
//! All instances of a link share one heartbeat. An instance that lacks an option of another knows less, so it leaves the heartbeat
//! to that one, unless it has a failure of its own to report. Otherwise the status would alternate between their views.

use crate::{
    context::Context,
    error::LinkError,
    options::Options,
    status::{millis, now_ms},
};
use cairn_link_state::{Activity, Change, Entry, Heartbeat, LINK_SCOPE, Problem};

/// The problems share one record, so their names and reasons are limited to this size.
const PROBLEMS_BYTES_MAX: usize = 64 * 1024;
/// An instance takes over after two intervals of the other and this long.
const TAKEOVER_MARGIN_MS: u64 = 3000;

/// Reports the omitted options, and stores the status.
pub(crate) async fn beat(context: &Context, options: &Options) -> Result<(), LinkError> {
    // The watcher reports a state that cannot be read.
    drop(context.store.refresh().await);
    for (activity, problem) in context.store.with(|state| options.omissions(state)) {
        context.status.set_problem(activity, "", problem.map(str::to_owned));
    }
    store(context, options, false).await
}

pub(crate) async fn record_exit(context: &Context, options: &Options) -> Result<(), LinkError> {
    if context.store.with(|state| state.heartbeat().is_none()) {
        return Ok(());
    }
    store(context, options, true).await
}

async fn store(context: &Context, options: &Options, has_exited: bool) -> Result<(), LinkError> {
    let mut problems = context.status.problems();
    let count = problems.len();
    let mut bytes = 0;
    problems.retain(|problem| {
        bytes += problem.name.len() + problem.reason.len();
        bytes <= PROBLEMS_BYTES_MAX
    });
    let own = Heartbeat {
        time_ms: now_ms(),
        interval_ms: millis(options.refresh_interval),
        has_exited,
        omitted_problems: count - problems.len(),
        problems,
        acl_differences: context.acls.lock().describe_differences(),
        options: options.repeated(),
    };
    let is_covered = context
        .store
        .with(|state| state.heartbeat().is_some_and(|last| covers(last, &own, &options.omissions(state))));
    if is_covered {
        return Ok(());
    }
    context.store.write(vec![Change::set(LINK_SCOPE, Entry::Heartbeat(own))]).await
}

/// Whether `last` is from a running instance that has more options than `own`, and reports its failures too. Does no I/O.
fn covers(last: &Heartbeat, own: &Heartbeat, omissions: &[(Activity, Option<&str>)]) -> bool {
    let age_ms_max = last.interval_ms.saturating_mul(2).saturating_add(TAKEOVER_MARGIN_MS);
    let is_covered = |problem: &Problem| {
        (problem.name.is_empty() && omissions.iter().any(|(activity, _)| *activity == problem.activity))
            || last
                .problems
                .iter()
                .any(|other| other.activity == problem.activity && other.name == problem.name)
    };
    !last.has_exited
        && own.time_ms.abs_diff(last.time_ms) <= age_ms_max
        && last.options.len() > own.options.len()
        && last.options.is_superset(&own.options)
        && own.problems.iter().all(is_covered)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(options: &[&str], failing: &[Activity]) -> Heartbeat {
        let problem = |activity: &Activity| Problem {
            activity: *activity,
            name: String::new(),
            reason: "down".into(),
            since_ms: 0,
        };
        Heartbeat {
            time_ms: 0,
            interval_ms: 5000,
            has_exited: false,
            problems: failing.iter().map(problem).collect(),
            omitted_problems: 0,
            acl_differences: Vec::new(),
            options: options.iter().map(|option| (*option).to_owned()).collect(),
        }
    }

    #[test]
    fn instance_defers_only_to_a_running_one_that_has_more_options_and_its_failures() {
        let omissions = [(Activity::CopyAcls, None)];
        let full = heartbeat(&["--acls", "--regex"], &[]);
        let own = heartbeat(&["--regex"], &[Activity::CopyAcls]);
        assert!(covers(&full, &own, &omissions));
        assert!(!covers(&own, &own, &omissions));
        assert!(!covers(&heartbeat(&["--acls", "--registry"], &[]), &own, &omissions));
        assert!(!covers(&Heartbeat { has_exited: true, ..full.clone() }, &own, &omissions));
        assert!(!covers(&full, &Heartbeat { time_ms: 13_001, ..own }, &omissions));
        let failing = heartbeat(&[], &[Activity::CopyGroup]);
        assert!(!covers(&full, &failing, &omissions));
        assert!(covers(&heartbeat(&["--acls"], &[Activity::CopyGroup]), &failing, &omissions));
    }
}
