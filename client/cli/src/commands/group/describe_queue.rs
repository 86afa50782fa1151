//! Shows a queue's members, and its waiting, unfinished and dead records, for `cairn group` and `cairn queue`.

use super::{
    describe::{member_json, members},
    summary::Row,
};
use crate::support::{
    failure::Failure,
    session::Session,
    table::{self, Align, Table},
};
use cairn_client::{QueueDescription, QueuePartition};
use cairn_values::text::operand;
use serde_json::{Value, json};

pub(super) async fn run(name: &str, session: &Session) -> Result<(), Failure> {
    let queue = session.client.admin().describe_queue(name).await?;
    session.output.print(&json(&queue), || text(&queue))
}

pub(crate) fn total(queue: &QueueDescription, count: fn(&QueuePartition) -> u64) -> u64 {
    queue.partitions.iter().map(count).sum()
}

/// `None` if a partition's leader did not respond.
pub(crate) fn waiting(queue: &QueueDescription) -> Option<u64> {
    queue.partitions.iter().map(|partition| partition.waiting).sum()
}

/// The records that are not finished. `None` if the queue has no partitions yet, or one has no reachable leader.
pub(super) fn lag(queue: &QueueDescription) -> Option<u64> {
    queue.partitions.first()?;
    Some(waiting(queue)? + total(queue, |partition| partition.unfinished))
}

pub(crate) fn text(queue: &QueueDescription) -> String {
    let summary = &queue.summary;
    let mut text = format!(
        "group '{}': queue, {}, {}, epoch {}, coordinated by broker {}\n\n",
        table::printable(&summary.name),
        summary.state,
        table::counted(summary.members.into(), "member"),
        summary.epoch,
        queue.coordinator,
    );
    if !queue.members.is_empty() {
        text += &format!("{}\n", members(&queue.members));
    }
    if queue.partitions.is_empty() {
        return text + "no member has fetched from a partition yet\n";
    }
    let dead = total(queue, |partition| partition.dead_jobs);
    let lost = total(queue, |partition| partition.lost);
    text += &format!(
        "{}\n{} waiting, {} unfinished, {dead} dead\n",
        partitions(queue),
        waiting(queue).map_or_else(|| "an unknown number".to_owned(), |waiting| waiting.to_string()),
        total(queue, |partition| partition.unfinished),
    );
    if lost > 0 {
        text += &format!("lost to retention before they were finished: {}\n", table::counted(lost, "record"));
    }
    let name = operand(&summary.name);
    for QueuePartition { topic, partition, .. } in
        queue.partitions.iter().filter(|state| state.dead_jobs_full)
    {
        text += &format!(
            "{topic}/{partition} delivers no new records until dead jobs are redriven or discarded\n"
        );
    }
    if dead > 0 {
        text += &format!("list the dead jobs with: cairn queue dead-jobs {name}\n");
        text += &format!("deliver them again with: cairn queue redrive {name}\n");
    }
    if let Some(topic) = &queue.dead_letter_topic {
        text += &format!("dead letters go to '{topic}'\n");
    }
    text
}

fn partitions(queue: &QueueDescription) -> String {
    let numbers =
        ["PARTITION", "START", "END", "WAITING", "UNFINISHED", "DEAD"].map(|name| (name, Align::Right));
    let mut table =
        Table::new(&[&[("TOPIC", Align::Left)][..], &numbers, &[("MOST DELIVERED", Align::Left)]].concat());
    let none = || "-".to_owned();
    for partition in &queue.partitions {
        let most_delivered =
            |(offset, count)| format!("offset {offset}, {count} of {}", queue.delivery_limit);
        table.row([
            partition.topic.clone(),
            partition.partition.to_string(),
            partition.start_offset.to_string(),
            partition.end_offset.map_or_else(none, |offset| offset.to_string()),
            partition.waiting.map_or_else(none, |records| records.to_string()),
            partition.unfinished.to_string(),
            partition.dead_jobs.to_string(),
            partition.most_delivered.map_or_else(none, most_delivered),
        ]);
    }
    table.render()
}

pub(crate) fn json(queue: &QueueDescription) -> Value {
    let partitions = queue.partitions.iter().map(|partition| {
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "start_offset": partition.start_offset,
            "end": partition.end_offset,
            "waiting": partition.waiting,
            "unfinished": partition.unfinished,
            "dead": partition.dead,
            "dead_jobs": partition.dead_jobs,
            "dead_jobs_full": partition.dead_jobs_full,
            "lost": partition.lost,
            "most_delivered": partition.most_delivered.map(|(offset, count)| json!({ "offset": offset, "deliveries": count })),
        })
    });
    let mut value = Row::from(&queue.summary).json();
    let fields = json!({
        "coordinator": queue.coordinator,
        "members": queue.members.iter().map(member_json).collect::<Value>(),
        "partitions": partitions.collect::<Value>(),
        "waiting": waiting(queue),
        "unfinished": total(queue, |partition| partition.unfinished),
        "dead": total(queue, |partition| partition.dead),
        "dead_jobs": total(queue, |partition| partition.dead_jobs),
        "delivery_limit": queue.delivery_limit,
        "dead_letter_topic": queue.dead_letter_topic,
    });
    if let (Some(object), Value::Object(fields)) = (value.as_object_mut(), fields) {
        object.extend(fields);
    }
    value
}
