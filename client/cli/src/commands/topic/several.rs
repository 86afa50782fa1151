//! `cairn topic create` and `cairn topic delete`, which check all their topics and then change them together.

use super::{checks, confirm};
use crate::support::{
    deletions::{self, Deletion},
    failure::Failure,
    prompt,
    session::Session,
    table,
};
use cairn_client::{AdminError, CreatedTopic, NewTopic};
use cairn_values::text::operand;
use serde_json::json;

/// The most topics that an error's text names.
const NAMES_LISTED_MAX: usize = 10;

/// Creates the topics, which have these names.
pub(super) async fn create(
    names: &[String],
    topics: Vec<NewTopic>,
    if_not_exists: bool,
    session: &Session,
) -> Result<(), Failure> {
    if topics.len() > 1 {
        checks::creation(&topics, if_not_exists, session).await?;
    }
    let mut failures = Vec::new();
    for (name, result) in names.iter().zip(session.client.admin().create_topics(topics).await) {
        match result {
            Ok(created) => print_created(name, &created, session)?,
            Err(AdminError::TopicExists { .. }) if if_not_exists => {
                let value = json!({ "topic": name, "created": false });
                session.output.print(&value, || format!("topic '{name}' already exists\n"))?;
            }
            Err(error) => failures.push((name.as_str(), error)),
        }
    }
    report(failures, names.len())
}

fn print_created(name: &str, created: &CreatedTopic, session: &Session) -> Result<(), Failure> {
    let value = json!({
        "topic": name,
        "created": true,
        "topic_id": created.topic_id,
        "partitions": created.partitions,
        "replication_factor": created.replication_factor,
    });
    session.output.print(&value, || {
        let partitions = table::counted(created.partitions.into(), "partition");
        let replicas = table::counted(created.replication_factor.into(), "replica");
        let next = format!("echo hello | cairn produce {}", operand(name));
        format!("created topic '{name}' with {partitions}, {replicas} each\nnext: {next}\n")
    })
}

pub(super) async fn preview_deletion(
    names: &[String],
    if_exists: bool,
    session: &Session,
) -> Result<(), Failure> {
    let described = session.client.admin().describe_partitions(names).await;
    checks::deletion(&described, if_exists)?;
    for (name, deletion) in names.iter().zip(Deletion::of_descriptions(&described)) {
        let value = json!({ "topic": name, "deleted": false });
        deletions::print(session, value, deletion.as_slice(), true, String::new)?;
    }
    Ok(())
}

pub(super) async fn delete(
    names: &[String],
    if_exists: bool,
    yes: bool,
    session: &Session,
) -> Result<(), Failure> {
    let admin = session.client.admin();
    let described = admin.describe_partitions(names).await;
    if names.len() > 1 {
        checks::deletion(&described, if_exists)?;
    }
    let mut counts = Deletion::of_descriptions(&described);
    if !yes && prompt::is_interactive() {
        Box::pin(confirm::deletion(names, session)).await?;
        // Producers may have written more while the user was deciding.
        counts = Deletion::of_topics(names, session).await;
    }
    let mut failures = Vec::new();
    for ((name, deletion), result) in names.iter().zip(counts).zip(admin.delete_topics(names).await) {
        let (deleted, text) = match result {
            Ok(()) => (true, format!("deleted topic '{name}'\n")),
            Err(AdminError::UnknownTopic { .. }) if if_exists => {
                (false, format!("topic '{name}' does not exist\n"))
            }
            Err(error) => {
                failures.push((name.as_str(), error));
                continue;
            }
        };
        let value = json!({ "topic": name, "deleted": deleted });
        deletions::print(session, value, deletion.as_slice(), false, || text)?;
    }
    report(failures, names.len())
}

/// Fails with the first error. If the command has several topics, it also names those that failed.
fn report(failures: Vec<(&str, AdminError)>, topic_count: usize) -> Result<(), Failure> {
    let (names, errors): (Vec<&str>, Vec<AdminError>) = failures.into_iter().unzip();
    let Some(first) = errors.into_iter().next() else { return Ok(()) };
    let mut failure = Failure::from(first);
    if topic_count > 1 {
        let listed = Vec::from_iter(names.iter().copied().take(NAMES_LISTED_MAX)).join("', '");
        let more = if names.len() > NAMES_LISTED_MAX { " and more" } else { "" };
        failure.message += &format!("; {} of {topic_count} topics failed: '{listed}'{more}", names.len());
        failure = failure.detail("failed_topics", names);
    }
    Err(failure)
}
