//! `cairn group describe`: shows a group's members and lag.

use super::summary::Row;
use crate::support::{
    failure::Failure,
    session::Session,
    table::{self, Align, Table},
};
use cairn_client::{GroupDescription, GroupLag, GroupMember};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

pub(super) async fn run(group: &GroupDescription, session: &Session) -> Result<(), Failure> {
    let lags = session.client.admin().group_lag(group).await?;
    session.output.print(&json(group, &lags), || text(group, &lags))
}

/// The member that the partition is assigned to.
fn owner<'a>(group: &'a GroupDescription, lag: &GroupLag) -> Option<&'a GroupMember> {
    let has = |member: &&GroupMember| {
        member.partitions.iter().any(|(topic, partition)| *topic == lag.topic && *partition == lag.partition)
    };
    group.members.iter().find(has)
}

fn text(group: &GroupDescription, lags: &[GroupLag]) -> String {
    let summary = &group.summary;
    let mut text = format!(
        "group '{}': {}, {}, {}, epoch {}, coordinated by broker {}\n",
        table::printable(&summary.name),
        Row::from(summary).kind,
        summary.state,
        table::counted(summary.members.into(), "member"),
        summary.epoch,
        group.coordinator,
    );
    if let Some(role) = Row::from(summary).role {
        text.push_str(&format!("internal: it stores {role}\n"));
    }
    if !group.members.is_empty() {
        text.push('\n');
        text.push_str(&members(&group.members));
    }
    text.push('\n');
    if lags.is_empty() {
        text.push_str("no committed offsets and no assigned partitions\n");
        return text;
    }
    text.push_str(&partitions(group, lags));
    text
}

pub(super) fn members(members: &[GroupMember]) -> String {
    let columns = [
        ("MEMBER", Align::Left),
        ("INSTANCE", Align::Left),
        ("CLIENT", Align::Left),
        ("HOST", Align::Left),
        ("PARTITIONS", Align::Right),
    ];
    let mut table = Table::new(&columns);
    for member in members {
        table.row([
            member.member_id.clone(),
            member.instance_id.clone().unwrap_or_else(|| "-".into()),
            member.client_id.clone(),
            member.client_host.trim_start_matches('/').to_owned(),
            member.partitions.len().to_string(),
        ]);
    }
    table.render()
}

fn partitions(group: &GroupDescription, lags: &[GroupLag]) -> String {
    let columns = [
        ("TOPIC", Align::Left),
        ("PARTITION", Align::Right),
        ("COMMITTED", Align::Right),
        ("END", Align::Right),
        ("LAG", Align::Right),
        ("BEHIND", Align::Right),
        ("MEMBER", Align::Left),
    ];
    let none = || "-".to_owned();
    let mut table = Table::new(&columns);
    for lag in lags {
        table.row([
            lag.topic.clone(),
            lag.partition.to_string(),
            lag.committed.map_or_else(none, |offset| offset.to_string()),
            end(lag).map_or_else(none, |offset| offset.to_string()),
            lag.records.map_or_else(none, |records| records.to_string()),
            lag.behind.map_or_else(none, time_lag_text),
            owner(group, lag).map_or_else(none, |member| member.member_id.clone()),
        ]);
    }
    format!("{}\n{}\n{}{}", table.render(), lag_summary(lags), truncations(lags), offsets_beyond_end(lags))
}

/// Summarizes the lag of all partitions in one line. Partitions whose end is unknown, or before the committed offset, never count as caught up.
fn lag_summary(lags: &[GroupLag]) -> String {
    let records: u64 = lags.iter().filter_map(|lag| lag.records).sum();
    let longest = lags.iter().filter_map(|lag| lag.behind).max().unwrap_or_default();
    let uncommitted = uncommitted(lags);
    let leaderless = lags.iter().filter(|lag| end(lag).is_none()).count();
    let mut parts = Vec::new();
    let beyond = lags.iter().filter(|lag| lag.is_beyond_end()).count();
    if beyond > 0 {
        let partitions = table::counted(u64::try_from(beyond).unwrap_or(u64::MAX), "partition");
        parts.push(format!("the committed offset is beyond the end in {partitions}"));
    }
    let has_figure = leaderless == 0 || lags.iter().any(|lag| lag.records.is_some());
    if records > 0 || (beyond == 0 && has_figure) {
        parts.push(match (records, uncommitted) {
            (0, 0) => "caught up".to_owned(),
            (0, _) => "caught up in partitions with a committed offset".to_owned(),
            _ => format!("{} behind, at most {}", table::counted(records, "record"), time_lag_text(longest)),
        });
    }
    if uncommitted > 0 {
        let records = table::counted(uncommitted, "record");
        parts.push(format!("{records} in partitions without a committed offset"));
    }
    if leaderless > 0 {
        let partitions = table::counted(u64::try_from(leaderless).unwrap_or(u64::MAX), "partition");
        parts.push(format!("lag unknown for {partitions} without a reachable leader"));
    }
    parts.join("; ")
}

/// The partition's end offset, if its leader responded.
fn end(lag: &GroupLag) -> Option<i64> {
    Some(lag.end).filter(|offset| *offset >= 0)
}

/// Prints a line for each partition whose log was truncated below the group's committed offset.
fn truncations(lags: &[GroupLag]) -> String {
    let truncations = lags.iter().filter_map(|lag| Some((lag, lag.cut_at?, lag.committed?)));
    let line = |(lag, cut_at, committed): (&GroupLag, i64, i64)| {
        format!(
            "{}/{} lost records from offset {cut_at}, below the committed offset {committed}: the group resumes at {cut_at}\n",
            table::printable(&lag.topic),
            lag.partition
        )
    };
    truncations.map(line).collect()
}

/// Prints a line for each partition whose committed offset is beyond its end.
fn offsets_beyond_end(lags: &[GroupLag]) -> String {
    let line = |lag: &GroupLag| {
        Some(format!(
            "{}/{} ends at {}: the group can skip new records below offset {}, unless you reset its offsets\n",
            table::printable(&lag.topic),
            lag.partition,
            lag.end,
            lag.committed?
        ))
    };
    lags.iter().filter(|lag| lag.is_beyond_end()).filter_map(line).collect()
}

/// Counts the records in partitions without a committed offset. The consumers' reset policy decides whether the group
/// reads them.
fn uncommitted(lags: &[GroupLag]) -> u64 {
    let unread = lags.iter().filter(|lag| lag.committed.is_none());
    unread.map(|lag| lag.end.saturating_sub(lag.start).max(0).unsigned_abs()).sum()
}

fn time_lag_text(time: Duration) -> String {
    table::duration(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

pub(super) fn member_json(member: &GroupMember) -> Value {
    let mut topics: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (topic, partition) in &member.partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    json!({
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "client_host": member.client_host,
        "topics": member.topics,
        "partitions": topics,
    })
}

fn json(group: &GroupDescription, lags: &[GroupLag]) -> Value {
    let mut value = Row::from(&group.summary).json();
    let members = group.members.iter().map(member_json);
    let offsets: BTreeMap<(&str, u32), &cairn_client::GroupOffset> =
        group.offsets.iter().map(|entry| ((entry.topic.as_str(), entry.partition), entry)).collect();
    let partitions = lags.iter().map(|lag| {
        let committed = offsets.get(&(lag.topic.as_str(), lag.partition));
        json!({
            "topic": lag.topic,
            "partition": lag.partition,
            "committed": lag.committed,
            "cut_at": lag.cut_at,
            "beyond_end": lag.is_beyond_end(),
            "start": Some(lag.start).filter(|offset| *offset >= 0),
            "end": end(lag),
            "lag_records": lag.records,
            "lag_ms": lag.behind.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            "committed_at": committed.map(|entry| entry.committed_ms),
            "metadata": committed.map(|entry| entry.metadata.as_str()),
            "member_id": owner(group, lag).map(|member| member.member_id.as_str()),
        })
    });
    if let Some(object) = value.as_object_mut() {
        object.insert("coordinator".into(), group.coordinator.into());
        object.insert("members".into(), members.collect());
        object.insert("partitions".into(), partitions.collect());
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::{GroupKind, GroupOffset, GroupSummary};

    fn group() -> GroupDescription {
        let summary = GroupSummary {
            name: "billing".into(),
            kind: GroupKind::Native,
            state: "Stable".into(),
            epoch: 3,
            protocol: "cairn-balanced".into(),
            members: 1,
        };
        let member = GroupMember {
            member_id: "m-1".into(),
            instance_id: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            topics: vec!["orders".into()],
            partitions: vec![("orders".into(), 0), ("orders".into(), 1)],
        };
        let offset = GroupOffset {
            topic: "orders".into(),
            partition: 0,
            offset: 7,
            leader_epoch: Some(1),
            metadata: "note".into(),
            committed_ms: 5,
        };
        GroupDescription { summary, coordinator: 0, members: vec![member], offsets: vec![offset] }
    }

    fn lags() -> Vec<GroupLag> {
        let read = GroupLag {
            topic: "orders".into(),
            partition: 0,
            committed: Some(7),
            cut_at: None,
            start: 0,
            end: 10,
            records: Some(3),
            behind: Some(Duration::from_secs(61)),
        };
        let unread = GroupLag { partition: 1, committed: None, records: None, behind: None, ..read.clone() };
        vec![read, unread]
    }

    #[test]
    fn text_shows_members_and_lag() {
        let text = text(&group(), &lags());
        let expected = "group 'billing': native, Stable, 1 member, epoch 3, coordinated by broker 0\n\n\
            MEMBER  INSTANCE  CLIENT  HOST       PARTITIONS\n\
            m-1     -         client  127.0.0.1           2\n\n\
            TOPIC   PARTITION  COMMITTED  END  LAG  BEHIND  MEMBER\n\
            orders          0          7   10    3   1m 1s  m-1\n\
            orders          1          -   10    -       -  m-1\n\n\
            3 records behind, at most 1m 1s; 10 records in partitions without a committed offset\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn truncated_log_is_reported() {
        let mut lags = lags();
        lags[0].cut_at = Some(4);
        let text = text(&group(), &lags);
        let expected =
            "orders/0 lost records from offset 4, below the committed offset 7: the group resumes at 4\n";
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn unknown_lag_is_not_reported_as_caught_up() {
        let mut lags = lags();
        let leaderless = GroupLag { start: -1, end: -1, records: None, behind: None, ..lags[0].clone() };
        lags[0] = GroupLag { records: Some(0), behind: None, end: 7, ..lags[0].clone() };
        lags[1] = leaderless;
        let text = text(&group(), &lags);
        let expected = "\ncaught up; lag unknown for 1 partition without a reachable leader\n";
        assert!(text.ends_with(expected), "{text}");
        assert_eq!(json(&group(), &lags)["partitions"][1]["end"], Value::Null);
        lags[0] = lags[1].clone();
        assert_eq!(lag_summary(&lags), "lag unknown for 2 partitions without a reachable leader");
        // A group without committed offsets in the other partitions has not caught up either.
        lags[0] = GroupLag { committed: None, start: 0, end: 4, ..lags[0].clone() };
        let expected = "4 records in partitions without a committed offset; lag unknown for 1 partition";
        assert!(lag_summary(&lags).starts_with(expected), "{}", lag_summary(&lags));
    }

    #[test]
    fn json_has_numbers_and_nulls() {
        let value = json(&group(), &lags());
        assert_eq!(value["partitions"][0]["lag_records"], 3);
        assert_eq!(value["partitions"][0]["lag_ms"], 61_000);
        assert_eq!(value["partitions"][1]["lag_ms"], Value::Null);
        assert_eq!(value["members"].as_array().unwrap().len(), 1);
        assert_eq!(value["members"][0]["partitions"]["orders"], json!([0, 1]));
    }
}
