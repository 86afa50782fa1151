//! Adds the names of functions to the status of tiered storage. Brokers do not read a pool's definitions, so they know neither
//! its functions nor every dead-letter topic.

use cairn_client::{Client, TierStatus};
use cairn_function::read_definitions;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::timeout;

/// The status is most needed when the cluster is failing, so it does not wait longer for a pool.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Leaves the brokers' descriptions for a pool that cannot be read.
pub(super) async fn add(status: &mut TierStatus, client: &Client) {
    let pools = status.topics.iter().filter_map(|topic| cairn_pool::pool_of_topic(&topic.name));
    let read = async |pool: &str| {
        let state = timeout(READ_TIMEOUT, Box::pin(read_definitions(client, pool))).await.ok()?.ok()?;
        Some((pool.to_owned(), state.definitions))
    };
    let pools = join_all(pools.map(read)).await;
    let mut describe = |name: &str, contents: String| {
        if let Some(topic) = status.topics.iter_mut().find(|topic| topic.name == name) {
            topic.contents = Some(contents);
        }
    };
    for (pool, definitions) in pools.into_iter().flatten().filter(|(_, definitions)| !definitions.is_empty())
    {
        let names: Vec<&str> = definitions.keys().map(String::as_str).collect();
        let noun = if names.len() == 1 { "function" } else { "functions" };
        describe(
            &cairn_pool::definitions_topic(&pool),
            format!("the {noun} {} of pool {pool}", names.join(", ")),
        );
        for (name, definition) in &definitions {
            if let Some(topic) =
                definition.as_ref().ok().and_then(|definition| definition.spec.dead_letters())
            {
                describe(topic, format!("the dead letters of function {name}"));
            }
        }
    }
}
