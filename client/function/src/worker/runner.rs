//! The task of one function. It runs one session after another for the current revision, and backs off between them.
//!
//! Between sessions the worker is not a member of the function's group, so an operator can reset the group's offsets.
//!
//! A function that is paused, stopped or between retries has no member, so an operator can reset its offsets and a healthy
//! worker can take over.

use super::{
    EventKind,
    definitions::Definitions,
    failure::{Cause, Failure},
    function::{Function, Shared},
    health::Health,
    policy::Policy,
    restored,
    session::Session,
};
use crate::{keyed_outputs::KeyedOutputs, load_module};
use cairn_client::{GroupConsumer, OffsetReset};
use cairn_pool::WorkerState;
use cairn_sandbox::{Sandbox, Spec};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

/// How long a revision may take to commit and leave its group.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(7);
/// How often a blocked function checks whether an operator has moved its position.
const POSITION_INTERVAL: Duration = Duration::from_secs(2);
/// How often the worker joins the group of a paused or stopped function, so that its offsets do not expire.
const KEEP_OFFSETS_INTERVAL: Duration = Duration::from_secs(600);
/// The bytes that brokers may push ahead of a function.
const FETCH_BUFFER_BYTES: usize = 8 << 20;

/// Runs the revisions of a function, until it is deleted or the worker exits.
pub(super) async fn run(shared: Arc<Shared>, name: String, definitions: watch::Receiver<Definitions>) {
    let current = || definitions.borrow().functions.get(&name).cloned();
    while let Some(definition) = current() {
        shared.statuses.start(&name, &definition);
        let group = cairn_pool::group(&shared.options.pool, &name);
        let shared_outputs = definitions.borrow().shared_outputs(&name, &definition);
        let function = Function {
            shared: Arc::clone(&shared),
            name: name.clone(),
            group,
            definition,
            shared_outputs,
            definitions: definitions.clone(),
        };
        let overdue = async {
            function.ended().await;
            sleep(END_TIMEOUT).await;
        };
        tokio::select! {
            () = Box::pin(run_revision(&function)) => {}
            () = overdue => {}
        }
        if current().is_none() {
            function.report(EventKind::Ended, "ended in this worker".to_owned());
        }
    }
    shared.statuses.end(&name);
}

async fn run_revision(function: &Function) {
    let mut health = Health::new(function);
    let mut policy = Policy::new(&function.definition.spec);
    if function.definition.paused {
        health.set_state(WorkerState::Paused);
        function.report(EventKind::Paused, "paused".to_owned());
        return tokio::select! {
            () = function.ended() => {}
            never = keep_offsets(function) => match never {},
        };
    }
    function.report(EventKind::Started, format!("started version {}", function.definition.version));
    let mut spec = None;
    let mut checked_cluster = None;
    loop {
        let prepared = tokio::select! {
            biased;
            () = function.ended() => return,
            prepared = prepare(function, &mut spec, &mut checked_cluster, &mut health, &mut policy) => prepared,
        };
        let result = match prepared {
            Ok((spec, consumer)) => {
                Session::new(function, spec, consumer, &mut health, &mut policy).run().await
            }
            Err(failure) => Err(failure),
        };
        let Err(failure) = result else { continue };
        let position = failure.position;
        let backoff = health.fail(failure);
        tokio::select! {
            () = function.ended() => return,
            () = sleep(backoff.unwrap_or_default()), if backoff.is_some() => {}
            () = position_moved(function, position) => {}
            never = keep_offsets(function) => match never {},
        }
    }
}

/// Checks the group's offsets, loads the code unless `cached` holds it, and joins the group. Looks for a restore unless the client
/// still uses `checked_cluster`.
async fn prepare(
    function: &Function,
    cached: &mut Option<Spec>,
    checked_cluster: &mut Option<String>,
    health: &mut Health<'_>,
    policy: &mut Policy,
) -> Result<(Spec, GroupConsumer), Failure> {
    // Check before joining, which would recreate an expired group and so hide the loss of its offsets.
    let offsets = committed_offsets(function).await?;
    if let Some(failure) = health.failure() {
        let is_passed =
            failure.position.is_some_and(|(partition, offset)| offsets.get(&partition) > Some(&offset));
        if is_passed || failure.cause == Cause::Stop {
            policy.forget_failures();
            health.recover();
        }
    }
    let admin = function.shared.client.admin();
    let keyed = KeyedOutputs::find(&admin, &function.definition.spec, &function.shared_outputs).await;
    let keyed = keyed.map_err(|error| Failure::cannot("look up the settings of the topics", &error))?;
    let spec = match cached {
        Some(spec) => spec,
        None => {
            let shared = &function.shared;
            let definition = &function.definition;
            let module = load_module(&shared.client, &shared.options.pool, &function.name, definition).await;
            let module = module.map_err(|error| Failure::cannot("load the module", &error))?;
            let spec = Spec::of(&function.name, &definition.spec, module);
            // A session starts its sandbox only for input. Until then, invalid code would pass for idle.
            if definition.unchecked {
                let launcher = shared.options.launcher.clone();
                let registry = Some(shared.client.schemas());
                Box::pin(Sandbox::start(spec.clone(), launcher, registry)).await.map(drop)?;
            }
            for warning in keyed.warnings() {
                function.report(EventKind::Warning, warning);
            }
            cached.insert(spec)
        }
    };
    let cluster = function.shared.client.admin().routed_cluster_id();
    if cluster != *checked_cluster {
        Box::pin(restored::rewind(function)).await?;
        *checked_cluster = cluster;
    }
    Ok((Spec { keyed_outputs: keyed.indexes, ..spec.clone() }, join(function).await?))
}

/// Returns the committed offset of each input partition that has one. Fails if the group has lost its offsets.
///
/// Expiry deletes the whole group. A group that exists without offsets for a recreated topic has therefore not read it yet.
async fn committed_offsets(function: &Function) -> Result<BTreeMap<u32, i64>, Failure> {
    let definition = &function.definition;
    let is_recreated = function.is_input_recreated().await?;
    let offsets = function.stored_offsets().await?.into_iter();
    let offsets: BTreeMap<u32, i64> = offsets.map(|entry| (entry.partition, entry.offset)).collect();
    let is_complete = (0..definition.input_partitions).all(|partition| offsets.contains_key(&partition));
    if is_complete || is_recreated { Ok(offsets) } else { Err(function.offsets_missing()) }
}

async fn join(function: &Function) -> Result<GroupConsumer, Failure> {
    let shared = &function.shared;
    let builder = shared.client.consumer().group(&*function.group).topics([&*function.definition.spec.input]);
    let builder = builder.manual_commit().offset_reset(OffsetReset::None).buffer_bytes(FETCH_BUFFER_BYTES);
    let joined = builder.session_timeout(shared.options.session_timeout).build().await;
    joined.map_err(|error| Failure::cannot("join the function's group", &error))
}

/// Completes when the committed offset of the partition changes, or is after the record at which the function failed.
async fn position_moved(function: &Function, position: Option<(u32, i64)>) {
    let Some((partition, offset)) = position else { return std::future::pending().await };
    let mut first = None;
    loop {
        let committed = committed_offsets(function).await.map(|offsets| offsets.get(&partition).copied());
        if let Ok(committed) = committed {
            match first {
                Some(first) if committed != first || committed > Some(offset) => return,
                _ => first = Some(committed),
            }
        }
        sleep(POSITION_INTERVAL).await;
    }
}

/// Restarts the retention time of the group's offsets at intervals. Committing them again instead could undo a reset.
async fn keep_offsets(function: &Function) -> ! {
    loop {
        sleep(KEEP_OFFSETS_INTERVAL).await;
        // Joining would recreate a group that has expired, and so hide the loss. After an error, the next attempt is soon enough.
        if committed_offsets(function).await.is_ok()
            && let Ok(consumer) = join(function).await
        {
            let _ = consumer.close().await;
        }
    }
}
