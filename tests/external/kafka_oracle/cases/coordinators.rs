//! Finding the coordinator of a group or a transactional id.

use crate::kafka_oracle::side::Side;
use anyhow::{Result, bail};
use cairn_proto::kafka::{
    ApiKey, ErrorCode,
    find_coordinator::FindCoordinatorRequest,
    init_producer_id::InitProducerIdRequest,
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
};
use std::time::{Duration, Instant};

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// More groups than the offsets topic has partitions, so that most partitions coordinate at least one.
const GROUPS: usize = 40;

fn request(version: i16, key_type: i8, keys: &[&str]) -> FindCoordinatorRequest {
    match version {
        4.. => FindCoordinatorRequest {
            key_type,
            coordinator_keys: keys.iter().map(|key| (*key).into()).collect(),
            ..Default::default()
        },
        _ => FindCoordinatorRequest {
            key_type,
            key: keys.first().map(|key| (*key).into()).unwrap_or_default(),
            ..Default::default()
        },
    }
}

pub(crate) async fn finding_coordinators(side: &mut Side) -> Result<()> {
    wait_until_ready(side).await?;
    for version in ApiKey::FindCoordinator.served() {
        side.call("of a group", version, &request(version, 0, &["readers"])).await?;
        side.call("of a group without a name", version, &request(version, 0, &[""])).await?;
        side.call("of a group with a long name", version, &request(version, 0, &[&"g".repeat(300)])).await?;
        if version >= 1 {
            side.call("of a transactional id", version, &request(version, 1, &["writer"])).await?;
            side.call("of an empty transactional id", version, &request(version, 1, &[""])).await?;
            for key_type in [2, 3, 9, -1] {
                side.call(&format!("of type {key_type}"), version, &request(version, key_type, &["x"]))
                    .await?;
            }
        }
        if version >= 4 {
            side.call("of many groups", version, &request(version, 0, &["a", "b", "c"])).await?;
            side.call("of good and bad names", version, &request(version, 0, &["a", ""])).await?;
            side.call("of a group twice", version, &request(version, 0, &["a", "a"])).await?;
            side.call("of none", version, &request(version, 0, &[])).await?;
            side.call("of none of type 9", version, &request(version, 9, &[])).await?;
        }
    }
    Ok(())
}

/// Waits until the coordinators are ready. Both brokers create their internal topics on first use and load them before
/// they serve requests. That delay is not part of the comparison.
async fn wait_until_ready(side: &mut Side) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let groups = (0..GROUPS).map(|number| OffsetFetchRequestGroup {
            group_id: format!("group-{number}"),
            topics: None,
            ..Default::default()
        });
        let find = request(6, 0, &["readers"]);
        let found = side.kafka.call(6, &find).await?;
        let found_writer = side.kafka.call(6, &request(6, 1, &["writer"])).await?;
        let fetch = OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
        let fetched = side.kafka.call(8, &fetch).await?;
        let mut codes: Vec<ErrorCode> = fetched.groups.iter().map(|group| group.error_code).collect();
        codes.extend(found.coordinators.iter().map(|entry| entry.error_code));
        codes.extend(found_writer.coordinators.iter().map(|entry| entry.error_code));
        for number in 0..GROUPS {
            let transactional_id = Some(format!("writer-{number}"));
            let transaction_timeout_ms = 60_000;
            let init =
                InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
            codes.push(side.kafka.call(5, &init).await?.error_code);
        }
        if codes.iter().all(|code| code.is_none()) {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("coordinators are not ready: {codes:?}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
