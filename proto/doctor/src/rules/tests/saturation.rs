//! The rule for saturated disks.

use super::*;
use crate::finding::worst;
use cairn_proto::v1::DiskLimit;

const MIB: u64 = 1 << 20;

fn topic(name: &str, produced_bytes: u64, accesses: u64) -> v1::TopicActivity {
    v1::TopicActivity {
        name: name.into(),
        partitions: 2,
        produced_bytes_per_second: produced_bytes,
        accesses_per_second: accesses,
        ..Default::default()
    }
}

fn client(client_id: &str, produced_bytes: u64, requests: u64) -> v1::ClientActivity {
    v1::ClientActivity {
        principal: "User:shop".into(),
        client_id: client_id.into(),
        produced_bytes_per_second: produced_bytes,
        requests_per_second: requests,
        ..Default::default()
    }
}

impl Snapshot {
    /// Gives a broker a busy disk, with one topic and client for large writes and one for many small writes.
    fn load_disk(&mut self, id: u32, limit: DiskLimit) -> &mut v1::DiskActivity {
        let directory = v1::DirectoryActivity {
            path: "/data".into(),
            saturated_by: limit.into(),
            busy_percent: 98,
            bytes_per_second: 48 * MIB,
            operations_per_second: 400,
            commit_us: 80_000,
            topics: vec![topic("bulk", 40 * MIB, 40), topic("", MIB, 5000)],
        };
        let activity = self.brokers.get_mut(&id).unwrap().disk_activity.get_or_insert_default();
        activity.directories.push(directory);
        activity.clients = vec![client("loader", 40 * MIB, 40), client("a\nb", MIB, 5000)];
        activity
    }
}

#[test]
fn saturated_disk_is_informational_and_ranks_its_users_by_its_limit() {
    check(&[], |cluster| {
        cluster.load_disk(2, DiskLimit::None);
    });
    let findings = check(&["disk-saturated 2", "disk-saturated 3"], |cluster| {
        cluster.load_disk(2, DiskLimit::Bytes);
        cluster.load_disk(3, DiskLimit::None);
        cluster.load_disk(3, DiskLimit::Operations);
    });
    assert_eq!(worst(&findings), None);
    assert_eq!(findings[0].summary, "the disk of broker 2 is saturated, limited by bytes");
    assert_eq!(findings[1].summary, "the disk /data of broker 3 is saturated, limited by operations");
    let expected = [
        "/data is 98% busy with 48.0 MiB/s in 400 operations/s, and a commit takes 80 ms",
        "topic bulk writes 40.0 MiB/s (0 B/s as a follower) and reads 0 B/s, in 40 accesses/s to 2 partitions",
        "a topic that you may not describe writes 1.0 MiB/s (0 B/s as a follower) and reads 0 B/s, in 5000 accesses/s to 2 partitions",
        r#"User:shop with client id "loader" sends 40.0 MiB/s and reads 0 B/s from disk, in 40 requests/s"#,
        r#"User:shop with client id "a\nb" sends 1.0 MiB/s and reads 0 B/s from disk, in 5000 requests/s"#,
    ];
    assert_eq!(findings[0].evidence, expected);
    assert_eq!(findings[1].evidence, [0, 2, 1, 4, 3].map(|line: usize| expected[line]));
}

#[test]
fn saturated_follower_names_the_producers_of_its_leaders_only() {
    let findings = check(&["disk-saturated 2"], |cluster| {
        cluster.load_disk(1, DiskLimit::None).clients.truncate(1);
        let unrelated = cluster.load_disk(3, DiskLimit::None);
        unrelated.directories[0].topics[0].name = "other".into();
        let follower = cluster.load_disk(2, DiskLimit::Bytes);
        follower.clients.clear();
        for topic in &mut follower.directories[0].topics {
            topic.replicated_bytes_per_second = std::mem::take(&mut topic.produced_bytes_per_second);
        }
    });
    let evidence = &findings[0].evidence;
    assert!(
        evidence[1].starts_with("topic bulk writes 40.0 MiB/s (40.0 MiB/s as a follower)"),
        "{evidence:?}"
    );
    let producer =
        r#"User:shop with client id "loader" sends 40.0 MiB/s to the leader, broker 1, in 40 requests/s"#;
    assert_eq!(evidence[3..], [producer]);
}

#[test]
fn warnings_about_latency_remain_and_refer_to_the_saturation() {
    for (warning, sync_us) in [("disk-slow 2", 20_000_000), ("latency-rise 2", 200_000)] {
        for id in [2, 3] {
            let saturated = format!("disk-saturated {id}");
            let findings = check(&[warning, saturated.as_str()], |cluster| {
                cluster.lately(2, |sample| sample.sync_us = sync_us);
                cluster.lately(2, |sample| sample.produce_us = 20_000_000);
                cluster.load_disk(id, DiskLimit::Bytes);
            });
            assert_eq!(findings[0].advice.contains("disk-saturated"), id == 2, "{findings:#?}");
        }
    }
}
