//! Group membership: joining, syncing assignments and leaving.

use super::{
    clamp_version,
    group_requests::{
        assignments, commit, heartbeat, join, join_as_leader, join_twice, join_without_sync, leave,
        protocols, sync,
    },
};
use crate::kafka_oracle::side::Side;
use anyhow::{Context as _, Result};
use bytes::Bytes;
use cairn_proto::kafka::{
    ApiKey,
    describe_groups::DescribeGroupsRequest,
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    leave_group::{LeaveGroupRequest, MemberIdentity},
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use std::time::Duration;

/// Long enough for a blocking request to reach the broker.
const ARRIVAL_DELAY: Duration = Duration::from_millis(150);

pub(crate) async fn joining(side: &mut Side) -> Result<()> {
    for version in 0..=9 {
        side.begin_scenario(&format!("joining as a client of version {version}"));
        let group = format!("joined-{version}");
        rejected_joins(side, version, &group).await?;
        let joined = join_twice(side, "the first member", version, &group).await?;
        single_member(side, version, &group, &joined.member_id, joined.generation_id).await?;
    }
    Ok(())
}

/// Sends join requests that must not add a member.
async fn rejected_joins(side: &mut Side, version: i16, group: &str) -> Result<()> {
    let good = join(version, group, "");
    let rows: Vec<(&str, JoinGroupRequest)> = vec![
        ("an empty group", JoinGroupRequest { group_id: String::new(), ..good.clone() }),
        ("a session too short", JoinGroupRequest { session_timeout_ms: 10, ..good.clone() }),
        ("a session too long", JoinGroupRequest { session_timeout_ms: 100_000_000, ..good.clone() }),
        ("a session below 0", JoinGroupRequest { session_timeout_ms: -1, ..good.clone() }),
        ("an unknown member", join(version, group, "nobody")),
        ("no protocols", JoinGroupRequest { protocols: Vec::new(), ..good.clone() }),
        ("no protocol type", JoinGroupRequest { protocol_type: String::new(), ..good.clone() }),
        (
            "an unknown member without protocols",
            JoinGroupRequest { protocols: Vec::new(), ..join(version, group, "x") },
        ),
    ];
    let version = clamp_version(ApiKey::JoinGroup, version);
    for (case, request) in rows {
        side.call(case, version, &request).await?;
    }
    Ok(())
}

/// Exercises a group's only member, from its first generation until it leaves.
async fn single_member(side: &mut Side, version: i16, group: &str, id: &str, generation: i32) -> Result<()> {
    let at = |api| clamp_version(api, version);
    let sync_v = at(ApiKey::SyncGroup);
    let heartbeat_v = at(ApiKey::Heartbeat);
    let leave_v = at(ApiKey::LeaveGroup);
    for (state, synced) in [("before its sync", false), ("with its share", true)] {
        if synced {
            let request = SyncGroupRequest {
                assignments: assignments(&[id, "nobody"]),
                ..sync(sync_v, group, (id, generation))
            };
            side.call("the leader's sync", sync_v, &request).await?;
            side.call("its sync again", sync_v, &sync(sync_v, group, (id, generation))).await?;
        }
        for (case, member, group_id) in [
            ("it", (id, generation), group),
            ("an older generation", (id, generation - 1), group),
            ("a later generation", (id, generation + 1), group),
            ("no generation", (id, -1), group),
            ("an unknown member", ("nobody", generation), group),
            ("no member", ("", generation), group),
            ("an unknown group", (id, generation), "absent"),
            ("an empty group", (id, generation), ""),
        ] {
            // The valid member's sync is covered above.
            if case != "it" {
                side.call(&format!("{case} {state}"), sync_v, &sync(sync_v, group_id, member)).await?;
            }
            side.call(&format!("{case} {state}"), heartbeat_v, &heartbeat(group_id, member)).await?;
        }
        if sync_v >= 5 {
            let other = Some("other".to_owned());
            let good = sync(sync_v, group, (id, generation));
            let rows = [
                ("another protocol", SyncGroupRequest { protocol_name: other.clone(), ..good.clone() }),
                ("another protocol type", SyncGroupRequest { protocol_type: other, ..good.clone() }),
                ("no protocol", SyncGroupRequest { protocol_name: None, ..good.clone() }),
                ("no protocol type", SyncGroupRequest { protocol_type: None, ..good }),
            ];
            for (case, request) in rows {
                side.call(&format!("{case} {state}"), sync_v, &request).await?;
            }
        }
    }
    further_joins(side, version, group, id, generation).await?;
    for (case, group_id, members) in [
        ("an unknown member leaves", group, ("nobody", None)),
        ("nobody leaves", group, ("", None)),
        ("it leaves an unknown group", "absent", (id, None)),
        ("it leaves an empty group", "", (id, None)),
        ("it leaves", group, (id, None)),
        ("it leaves again", group, (id, None)),
    ] {
        side.call(case, leave_v, &leave(leave_v, group_id, &[members])).await?;
    }
    if leave_v >= 3 {
        side.call("none of many leaves", leave_v, &leave(leave_v, group, &[])).await?;
        side.call("two of nobody leave", leave_v, &leave(leave_v, group, &[("a", None), ("b", None)]))
            .await?;
    }
    side.call("it, gone", heartbeat_v, &heartbeat(group, (id, generation))).await?;
    side.call("it, gone", sync_v, &sync(sync_v, group, (id, generation))).await?;
    Ok(())
}

/// Sends joins from other clients that must be rejected, and rejoins as the existing member.
async fn further_joins(side: &mut Side, version: i16, group: &str, id: &str, generation: i32) -> Result<()> {
    let version = clamp_version(ApiKey::JoinGroup, version);
    let other = join(version, group, "");
    let rows = [
        ("another protocol type", JoinGroupRequest { protocol_type: "connect".into(), ..other.clone() }),
        ("other protocols", JoinGroupRequest { protocols: protocols(&["sticky"]), ..other }),
    ];
    for (case, request) in rows {
        side.call(&format!("{case} joins"), version, &request).await?;
    }
    let again =
        side.call("it joins again", version, &join(version, group, id)).await?.context("an answer")?;
    let later = (again.generation_id - generation).to_string();
    side.record("generations later", [("generations".to_owned(), later)]);
    Ok(())
}

fn describe(group: &str) -> DescribeGroupsRequest {
    DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() }
}

/// Records the responses that each of two members receives while the other joins.
pub(crate) async fn rebalancing(side: &mut Side) -> Result<()> {
    let group = "rebalanced";
    let (first, generation) = join_as_leader(side, group).await?;
    let member = (first.as_str(), generation);
    side.call("one member", 5, &describe(group)).await?;

    let mut other = side.connect().await?;
    let initial = other.call(9, &join(9, group, "")).await?;
    side.call("a member that was given an id", 5, &describe(group)).await?;
    other.send(9, &join(9, group, &initial.member_id)).await?;
    tokio::time::sleep(ARRIVAL_DELAY).await;
    side.call("preparing", 5, &describe(group)).await?;
    side.call("preparing", 4, &heartbeat(group, member)).await?;
    side.call("preparing", 5, &sync(5, group, member)).await?;
    side.call("preparing", 8, &commit(group, member, ("subscribed", 0), 1, None)).await?;
    side.call("preparing, an older generation", 4, &heartbeat(group, (first.as_str(), generation - 1)))
        .await?;
    let again = JoinGroupRequest { protocols: protocols(&["roundrobin", "range"]), ..join(9, group, &first) };
    let joined = side.call("the leader joins again", 9, &again).await?.context("an answer")?;
    let follower = side.receive::<JoinGroupRequest>("the follower joins", 9, &mut other).await?;
    let follower = follower.context("an answer")?;
    let member = (first.as_str(), joined.generation_id);
    let second = follower.member_id.as_str();

    side.call("completing", 5, &describe(group)).await?;
    side.call("completing", 4, &heartbeat(group, member)).await?;
    side.call("completing", 8, &commit(group, member, ("subscribed", 0), 1, None)).await?;
    let name = joined.protocol_name.clone();
    let with = |request: SyncGroupRequest| SyncGroupRequest { protocol_name: name.clone(), ..request };
    other.send(5, &with(sync(5, group, (second, follower.generation_id)))).await?;
    tokio::time::sleep(ARRIVAL_DELAY).await;
    side.call("completing, a follower waits", 5, &describe(group)).await?;
    let assignment =
        SyncGroupRequestAssignment { member_id: first.clone(), assignment: Bytes::from_static(b"mine") };
    let request = SyncGroupRequest { assignments: vec![assignment], ..with(sync(5, group, member)) };
    side.call("the leader shares with itself alone", 5, &request).await?;
    side.receive::<SyncGroupRequest>("the follower got nothing", 5, &mut other).await?;
    side.call("stable", 5, &describe(group)).await?;
    let request = SyncGroupRequest {
        assignments: assignments(&[second]),
        ..with(sync(5, group, (second, follower.generation_id)))
    };
    side.call("the follower shares", 5, &request).await?;

    side.call("the follower leaves", 5, &leave(5, group, &[(second, None)])).await?;
    side.call("after the follower left", 4, &heartbeat(group, member)).await?;
    side.call("after the follower left", 5, &describe(group)).await?;
    side.call("the leader leaves", 5, &leave(5, group, &[(first.as_str(), None)])).await?;
    side.call("empty", 5, &describe(group)).await?;
    side.call("empty, a commit of nobody", 8, &commit(group, ("", -1), ("subscribed", 0), 1, None)).await?;
    side.call("empty, a commit of somebody", 8, &commit(group, member, ("subscribed", 0), 1, None)).await?;
    let joined = join_without_sync(side, group).await?;
    side.record(
        "the generation after all left",
        [("generation".to_owned(), joined.generation_id.to_string())],
    );
    Ok(())
}

fn static_join(group: &str, member_id: &str, instance_id: &str) -> JoinGroupRequest {
    JoinGroupRequest { group_instance_id: Some(instance_id.into()), ..join(9, group, member_id) }
}

/// Static membership (KIP-345).
pub(crate) async fn static_members(side: &mut Side) -> Result<()> {
    for version in 5..=9 {
        let group = format!("static-{version}");
        let group = group.as_str();
        let first =
            side.call("one joins", version, &static_join(group, "", "one")).await?.context("an answer")?;
        let member = (first.member_id.as_str(), first.generation_id);
        let instance = |name: &str| Some(name.to_owned());
        let request = SyncGroupRequest {
            group_instance_id: instance("one"),
            assignments: assignments(&[member.0]),
            ..sync(5, group, member)
        };
        side.call(&format!("one syncs, joined in {version}"), 5, &request).await?;
        side.call(&format!("stable, joined in {version}"), 5, &describe(group)).await?;
        for (case, member_id, name) in [
            ("another id of an instance", "somebody", "one"),
            ("an unknown instance with a known id", member.0, "two"),
            ("an unknown instance with an unknown id", "somebody", "two"),
        ] {
            side.call(&format!("{case} joins"), version, &static_join(group, member_id, name)).await?;
            let case = format!("{case}, joined in {version}");
            let heartbeat_req = HeartbeatRequest {
                group_instance_id: instance(name),
                ..heartbeat(group, (member_id, member.1))
            };
            side.call(&case, 4, &heartbeat_req).await?;
            let request = SyncGroupRequest {
                group_instance_id: instance(name),
                ..sync(5, group, (member_id, member.1))
            };
            side.call(&case, 5, &request).await?;
            let mut request = commit(group, (member_id, member.1), ("subscribed", 0), 1, None);
            request.group_instance_id = instance(name);
            side.call(&case, 8, &request).await?;
        }
        let again = side
            .call("it comes back", version, &static_join(group, "", "one"))
            .await?
            .context("an answer")?;
        let rejoined = (again.member_id.as_str(), again.generation_id);
        side.call(&format!("it is back, joined in {version}"), 5, &describe(group)).await?;
        for (case, member) in [("its old id", member), ("its new id", rejoined)] {
            let heartbeat_req =
                HeartbeatRequest { group_instance_id: instance("one"), ..heartbeat(group, member) };
            side.call(&format!("{case}, joined in {version}"), 4, &heartbeat_req).await?;
            let nameless = heartbeat(group, member);
            side.call(&format!("{case} without its name, joined in {version}"), 4, &nameless).await?;
        }
        let identity = |member_id: &str, name: &str| MemberIdentity {
            member_id: member_id.into(),
            group_instance_id: instance(name),
            reason: None,
        };
        for (case, members) in [
            ("an unknown instance leaves", vec![identity("", "two")]),
            ("an instance with another id leaves", vec![identity("somebody", "one")]),
            ("good and bad leave", vec![identity("", "two"), identity("", "one")]),
            ("it leaves again", vec![identity("", "one")]),
        ] {
            let request = LeaveGroupRequest { group_id: group.into(), members, ..Default::default() };
            side.call(&format!("{case}, joined in {version}"), 5, &request).await?;
        }
    }
    unusual_joins(side).await
}

async fn unusual_joins(side: &mut Side) -> Result<()> {
    let nameless = JoinGroupRequest { group_instance_id: Some(String::new()), ..join(9, "static-empty", "") };
    side.call("an empty instance id", 9, &nameless).await?;
    let protocol =
        |name: &str| JoinGroupRequestProtocol { name: name.into(), metadata: Bytes::from_static(b"raw") };
    let odd = JoinGroupRequest {
        protocol_type: "connect".into(),
        protocols: vec![protocol("default"), protocol("default")],
        ..join(9, "protocol-twice", "")
    };
    side.call("a protocol twice", 9, &odd).await?;
    Ok(())
}
