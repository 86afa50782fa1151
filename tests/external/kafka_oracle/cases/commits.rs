//! Committing and fetching group offsets.

use super::group_requests::{commit, heartbeat, join_as_leader, offset_fetch};
use crate::kafka_oracle::side::Side;
use anyhow::Result;
use cairn_proto::kafka::{
    ApiKey,
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::OffsetFetchRequest,
};
use cairn_tests::kafka::common_versions;

const NO_MEMBER: (&str, i32) = ("", -1);

pub(crate) async fn committing(side: &mut Side) -> Result<()> {
    side.create_topic("committed", 3, &[]).await?;
    for version in common_versions(ApiKey::OffsetCommit) {
        let standalone = format!("alone-{version}");
        let standalone = standalone.as_str();
        let at = |index| ("committed", index);
        for (case, group, member, target, (offset, metadata)) in [
            ("of no group", standalone, NO_MEMBER, at(0), (5, Some("note"))),
            ("without a note", standalone, NO_MEMBER, at(1), (5, None)),
            ("an empty note", standalone, NO_MEMBER, at(1), (5, Some(""))),
            ("an offset below 0", standalone, NO_MEMBER, at(0), (-1, None)),
            ("an offset far below 0", standalone, NO_MEMBER, at(0), (-77, None)),
            ("the greatest offset", standalone, NO_MEMBER, at(2), (i64::MAX, None)),
            ("an unknown partition", standalone, NO_MEMBER, at(9), (5, None)),
            ("a partition below 0", standalone, NO_MEMBER, at(-1), (5, None)),
            ("an unknown topic", standalone, NO_MEMBER, ("absent", 0), (5, None)),
            ("a bad name", standalone, NO_MEMBER, ("a/b", 0), (5, None)),
            ("an empty group", "", NO_MEMBER, at(0), (5, None)),
            ("a member of no group", standalone, ("somebody", -1), at(0), (5, None)),
            ("a generation of no group", standalone, ("", 3), at(0), (5, None)),
            ("a member and generation of no group", standalone, ("somebody", 3), at(0), (5, None)),
            ("a generation of an unknown group", "absent", ("somebody", 3), at(0), (5, None)),
            ("a generation below -1", standalone, ("", -5), at(0), (5, None)),
        ] {
            side.call(case, version, &commit(group, member, target, offset, metadata)).await?;
        }
        for length in [4096, 4097] {
            let metadata = "n".repeat(length);
            let case = format!("a note of {length}");
            side.call(&case, version, &commit(standalone, NO_MEMBER, at(0), 5, Some(&metadata))).await?;
        }
        let partition = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: 6,
            ..Default::default()
        };
        let topics = vec![
            OffsetCommitRequestTopic {
                name: "committed".into(),
                partitions: vec![partition(0), partition(9)],
                ..Default::default()
            },
            OffsetCommitRequestTopic {
                name: "absent".into(),
                partitions: vec![partition(0)],
                ..Default::default()
            },
        ];
        let mixed = OffsetCommitRequest { group_id: standalone.into(), topics, ..Default::default() };
        side.call("good and bad together", version, &mixed).await?;
        let none = OffsetCommitRequest { topics: Vec::new(), ..mixed.clone() };
        side.call("no topics", version, &none).await?;
        let twice = OffsetCommitRequestTopic {
            name: "committed".into(),
            partitions: vec![
                partition(0),
                OffsetCommitRequestPartition { committed_offset: 8, ..partition(0) },
            ],
            ..Default::default()
        };
        side.call("a partition twice", version, &OffsetCommitRequest { topics: vec![twice], ..mixed })
            .await?;

        commit_as_members(side, version, standalone).await?;
    }
    Ok(())
}

/// Commits offsets to a group that has members, then fetches the resulting offsets.
async fn commit_as_members(side: &mut Side, version: i16, standalone: &str) -> Result<()> {
    let group = format!("committing-{version}");
    let (id, generation) = join_as_leader(side, &group).await?;
    let id = id.as_str();
    for (case, member) in [
        ("of a member", (id, generation)),
        ("of an older generation", (id, generation - 1)),
        ("of a later generation", (id, generation + 1)),
        ("of an unknown member", ("nobody", generation)),
        ("of nobody beside a member", NO_MEMBER),
        ("of a member without a generation", (id, -1)),
    ] {
        side.call(case, version, &commit(&group, member, ("committed", 0), 5, None)).await?;
    }
    side.call(&format!("committed in {version}"), 4, &heartbeat(&group, (id, generation))).await?;
    let fetch = offset_fetch(8, &[standalone, &group], None);
    side.call(&format!("what was committed in {version}"), 8, &fetch).await?;
    Ok(())
}

pub(crate) async fn committed_offsets(side: &mut Side) -> Result<()> {
    side.create_topic("kept", 3, &[]).await?;
    side.create_topic("kept-too", 1, &[]).await?;
    for (target, offset) in [(("kept", 0), 3), (("kept", 2), 7), (("kept-too", 0), 9)] {
        let mut request = commit("keeping", NO_MEMBER, target, offset, Some("note"));
        request.topics[0].partitions[0].committed_leader_epoch = 4;
        side.kafka.call(8, &request).await?;
    }
    for version in common_versions(ApiKey::OffsetFetch).chain([9]) {
        let fetch =
            |groups: &[&str], topics: Option<&[(&str, &[i32])]>| offset_fetch(version, groups, topics);
        let some: &[(&str, &[i32])] = &[("kept", &[0, 1, 2])];
        side.call("some", version, &fetch(&["keeping"], Some(some))).await?;
        side.call("an unknown partition", version, &fetch(&["keeping"], Some(&[("kept", &[0, 9, -1])])))
            .await?;
        side.call("an unknown topic", version, &fetch(&["keeping"], Some(&[("absent", &[0])]))).await?;
        side.call("a partition twice", version, &fetch(&["keeping"], Some(&[("kept", &[0, 0])]))).await?;
        side.call("two topics", version, &fetch(&["keeping"], Some(&[("kept", &[0]), ("kept-too", &[0])])))
            .await?;
        side.call("no topics", version, &fetch(&["keeping"], Some(&[]))).await?;
        side.call("no partitions", version, &fetch(&["keeping"], Some(&[("kept", &[])]))).await?;
        side.call("of an unknown group", version, &fetch(&["unheard-of"], Some(some))).await?;
        side.call("of an empty group", version, &fetch(&[""], Some(some))).await?;
        if version >= 2 {
            side.call("all", version, &fetch(&["keeping"], None)).await?;
            side.call("all of an unknown group", version, &fetch(&["unheard-of"], None)).await?;
            side.call("all of an empty group", version, &fetch(&[""], None)).await?;
        }
        if version >= 7 {
            let stable = OffsetFetchRequest { require_stable: true, ..fetch(&["keeping"], Some(some)) };
            side.call("stable ones", version, &stable).await?;
        }
        if version >= 8 {
            side.call("of many groups", version, &fetch(&["keeping", "unheard-of", ""], Some(some))).await?;
            side.call("of a group twice", version, &fetch(&["keeping", "keeping"], Some(some))).await?;
            side.call("of no group", version, &fetch(&[], None)).await?;
        }
    }
    Ok(())
}
