//! `cairn queue list` and `cairn queue describe`.

use crate::{
    commands::group::describe_queue,
    support::{
        exit::Exit,
        failure::Failure,
        session::Session,
        table::{Align, Table},
    },
};
use cairn_client::{ErrorCode, GroupError};
use cairn_values::text::operand;

pub(super) async fn list(session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let counts = ["MEMBERS", "WAITING", "UNFINISHED", "DEAD"].map(|name| (name, Align::Right));
    let mut table = Table::new(&[&[("QUEUE", Align::Left), ("STATE", Align::Left)][..], &counts].concat());
    let mut rows = Vec::new();
    for summary in admin.list_queues().await? {
        let queue = match admin.describe_queue(&summary.name).await {
            // The queue was deleted after it was listed.
            Err(GroupError::Unknown { .. }) => continue,
            queue => queue?,
        };
        table.row([
            summary.name,
            queue.summary.state.clone(),
            queue.summary.members.to_string(),
            describe_queue::waiting(&queue).map_or_else(|| "-".to_owned(), |records| records.to_string()),
            describe_queue::total(&queue, |partition| partition.unfinished).to_string(),
            describe_queue::total(&queue, |partition| partition.dead_jobs).to_string(),
        ]);
        rows.push(describe_queue::json(&queue));
    }
    session.output.print_list(
        &rows,
        &table,
        "no queues yet; create one with: cairn consume TOPIC --queue NAME",
    )
}

pub(super) async fn describe(name: &str, session: &Session) -> Result<(), Failure> {
    let queue = session.client.admin().describe_queue(name).await.map_err(|error| explain(name, error))?;
    session.output.print(&describe_queue::json(&queue), || describe_queue::text(&queue))
}

/// Replaces the advice for groups, and the broker's advice to delete a consumer group.
pub(super) fn explain(name: &str, error: GroupError) -> Failure {
    match error {
        GroupError::Unknown { .. } => Failure::new(Exit::NotFound, format!("queue '{name}' does not exist"))
            .advise("list queues with: cairn queue list")
            .detail("group", name),
        GroupError::Rejected { code: ErrorCode::GroupOfOtherKind, .. } => {
            Failure::failed(format!("'{name}' is a consumer group, not a queue"))
                .advise(format!("describe it with: cairn group describe {}", operand(name)))
                .detail("group", name)
        }
        error => error.into(),
    }
}
