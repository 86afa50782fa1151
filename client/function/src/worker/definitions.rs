//! Follows the pool's definitions. During an outage, the last known ones stay in effect.

use super::{Event, EventKind, function::Shared};
use crate::keyed_outputs::shared_outputs;
use cairn_client::{ConsumeError, StartAt};
use cairn_pool::{
    DEFINITIONS_PARTITION, Definition, Pool, RedriveRequest, TableDefinition, definitions_topic,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

/// How often the worker checks for a pool that does not exist.
const MISSING_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after any other error.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The functions and tables that the worker must run.
#[derive(Debug, Default)]
pub(super) struct Definitions {
    pub(super) pool_exists: bool,
    /// The offset up to which the worker has read the definitions.
    pub(super) position: Option<i64>,
    pub(super) functions: BTreeMap<String, Definition>,
    /// Empty if the worker has no warehouse. The pool's view shows the unreadable ones.
    pub(super) tables: BTreeMap<String, TableDefinition>,
    /// The redrives that this worker was requested to run, by function.
    pub(super) redrives: BTreeMap<String, RedriveRequest>,
}

impl Definitions {
    /// Returns the outputs of a function that another one also writes.
    pub(super) fn shared_outputs(&self, name: &str, definition: &Definition) -> BTreeSet<String> {
        let others = self.functions.iter().filter(|(other, _)| *other != name);
        shared_outputs(&definition.spec, others.map(|(_, other)| &other.spec))
    }
}

/// Publishes the definitions whenever they change.
pub(super) async fn follow(shared: &Shared, publish: &watch::Sender<Definitions>) -> ! {
    let topic = definitions_topic(&shared.options.pool);
    let mut last_problem = String::new();
    loop {
        match read(shared, &topic, publish, &mut last_problem).await {
            Err(ConsumeError::UnknownTopic { .. }) => {
                publish.send_if_modified(|definitions| std::mem::take(definitions).pool_exists);
                sleep(MISSING_INTERVAL).await;
            }
            Err(error) => {
                shared.report_retry(&mut last_problem, format!("cannot read {topic}: {error}"));
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Reads the topic from its beginning. Publishes only at its end, so that no replaced definition runs.
async fn read(
    shared: &Shared,
    topic: &str,
    publish: &watch::Sender<Definitions>,
    last_problem: &mut String,
) -> Result<!, ConsumeError> {
    let builder = shared.client.consumer().assign(topic, [DEFINITIONS_PARTITION]).from(StartAt::Beginning);
    let mut consumer = builder.buffer_bytes(1 << 20).build().await?;
    let end = consumer.end_offset(topic, DEFINITIONS_PARTITION);
    let mut pool = Pool::default();
    let mut unreadable = BTreeMap::new();
    loop {
        let position = consumer.position(topic, DEFINITIONS_PARTITION);
        if position >= end {
            last_problem.clear();
            let mut functions = BTreeMap::new();
            for (name, stored) in &pool.definitions {
                match stored {
                    Ok(definition) => {
                        unreadable.remove(name);
                        functions.insert(name.clone(), definition.clone());
                    }
                    Err(reason)
                        if unreadable.insert(name.clone(), reason.clone()).as_ref() != Some(reason) =>
                    {
                        let message = format!("cannot read the definition: {reason}");
                        (shared.report)(Event::of_function(EventKind::Stopped, name, message));
                    }
                    Err(_) => {}
                }
            }
            let requests =
                functions.keys().filter_map(|name| Some((name.clone(), pool.redrive_request(name)?)));
            let redrives = requests.filter(|(_, request)| request.worker == shared.options.id).collect();
            let tables = pool.tables.iter().filter(|_| shared.options.tables.is_some());
            let tables =
                tables.filter_map(|(name, stored)| Some((name.clone(), stored.clone().ok()?))).collect();
            publish.send_replace(Definitions { pool_exists: true, position, functions, tables, redrives });
        }
        for record in consumer.next_batch().await.ok_or(ConsumeError::Closed)?? {
            let record = record?;
            pool.apply_definition(record.key.as_deref(), record.value.as_deref());
        }
    }
}
