//! `cairn doctor --fix`: runs the remedies that cannot lose data, after confirmation.

mod space;

use crate::support::{
    failure::Failure,
    global_args::GlobalArgs,
    interrupt::Interrupt,
    output::Output,
    prompt,
    reassignment::{misplaced_failure, rejection_failure, wait_until_reassigned, with_retries},
    session::Session,
};
use cairn_client::{Placement, PlacementLimits, Reassignment};
use cairn_doctor::{Finding, Fix, Snapshot, plan_fixes};

/// Runs the fixes for `findings` in turn, and stops at the first failure. Returns their commands.
pub(super) async fn run(
    snapshot: &Snapshot,
    findings: &[Finding],
    is_confirmed: bool,
    global: &GlobalArgs,
    interrupt: Interrupt,
) -> Result<Vec<String>, Failure> {
    let output = Output::new(global.output);
    let fixes = match plan_fixes(snapshot, findings) {
        Ok(fixes) if !fixes.is_empty() => fixes,
        planned => {
            let reason = match planned {
                Ok(_) => "no finding has an automatic remedy".into(),
                Err(blocker) => format!("resolve {} first", blocker.name()),
            };
            output.print_note(&format!("nothing was changed: {reason}"));
            return Ok(Vec::new());
        }
    };
    let session = Session::connect(global, interrupt).await?;
    let mut done = Vec::new();
    let fixes = keep_fitting(fixes, &session).await?;
    if !is_confirmed && !fixes.is_empty() {
        confirm(fixes.iter().map(Fix::command).collect()).await?;
    }
    for fix in &fixes {
        output.print_note(&format!("running: {}", fix.command()));
        apply(fix, &session).await.map_err(|failure| failure.detail("fixed", done.clone()))?;
        done.push(fix.command());
    }
    Ok(done)
}

/// Leaves out each fix whose new replicas might not fit, with a note.
async fn keep_fitting(fixes: Vec<Fix>, session: &Session) -> Result<Vec<Fix>, Failure> {
    let mut space = space::Space::of(&session.client.admin().cluster_status().await?.brokers);
    let mut kept = Vec::new();
    for fix in fixes {
        if let Fix::Reassign { topic, .. } = &fix
            && let Err(reason) = space.reserve(&session.describe(topic, None).await?.partitions)
        {
            session.output.print_note(&format!("skipping `{}`: {reason}", fix.command()));
        } else {
            kept.push(fix);
        }
    }
    Ok(kept)
}

async fn confirm(commands: Vec<String>) -> Result<(), Failure> {
    let lines = commands.join("\n  ");
    let question = format!("These remedies cannot lose data:\n  {lines}\nRun them? [y/N] ");
    if prompt::is_interactive() && prompt::confirm(question).await {
        return Ok(());
    }
    Err(Failure::failed("not confirmed; nothing was changed")
        .advise(format!("add --yes to run:\n  {lines}"))
        .detail("commands", commands))
}

async fn apply(fix: &Fix, session: &Session) -> Result<(), Failure> {
    match fix {
        Fix::AddVoter(broker) => {
            with_retries(session, async |admin| admin.add_voter(*broker).await).await.map(drop)
        }
        Fix::Reassign { topic, replication_factor } => reassign(topic, *replication_factor, session).await,
    }
}

async fn reassign(topic: &str, replication_factor: Option<u32>, session: &Session) -> Result<(), Failure> {
    let partitions = session.describe(topic, None).await?.partitions;
    // A fix must not remove replicas that a partition has gained since the diagnosis, or is gaining.
    let requests: Vec<Reassignment> = partitions
        .iter()
        .filter(|found| match replication_factor {
            Some(factor) => found.replicas.len().saturating_sub(found.removing.len()) < factor as usize,
            None => found.adding.is_empty() && found.removing.is_empty(),
        })
        .map(|found| Reassignment {
            topic: topic.into(),
            partition: found.partition,
            to: Placement::Automatic,
        })
        .collect();
    if requests.is_empty() {
        return Ok(());
    }
    let limits = PlacementLimits { brokers: Vec::new(), replication_factor };
    let outcomes = session.client.admin().reassign(&requests, &limits).await?;
    let misplaced = wait_until_reassigned(session, topic, &outcomes).await?;
    rejection_failure(&outcomes).or_else(|| misplaced_failure(topic, &misplaced)).map_or(Ok(()), Err)
}
