//! The context of one revision of a function, and the state that all functions of a worker share.

use super::{
    Event, EventKind, WorkerOptions,
    definitions::Definitions,
    failure::{Cause, Failure},
    statuses::Statuses,
};
use cairn_client::{Client, GroupError, GroupOffset};
use cairn_pool::{DEFINITIONS_PARTITION, Definition, Status, WorkerState, definitions_topic};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{sync::watch, time::timeout};

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// What all functions and tables of a worker share.
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) options: WorkerOptions,
    pub(super) report: Box<dyn Fn(Event) + Send + Sync>,
    pub(super) statuses: Arc<Statuses>,
}

impl Shared {
    /// Reports a problem with the pool's topics, unless it equals `last`.
    pub(super) fn report_retry(&self, last: &mut String, message: String) {
        if message != *last {
            last.clone_from(&message);
            (self.report)(Event { kind: EventKind::Retrying, function: None, table: None, message });
        }
    }

    /// Shows a failure in the status with this key. Returns its event's kind and complete message.
    pub(super) fn show_failure(&self, key: &str, failure: &Failure) -> (EventKind, String) {
        let (state, kind, prefix) = match failure.cause {
            Cause::Stop => (WorkerState::Stopped, EventKind::Stopped, "stopped: "),
            Cause::Environment | Cause::Code => (WorkerState::Failing, EventKind::Failing, "failing: "),
        };
        let fault = failure.fault(now_ms());
        let message = format!("{prefix}{fault}");
        let fault = match &failure.summary {
            Some(summary) => fault.hide(summary),
            None => fault,
        };
        self.statuses.update(key, |status| {
            status.state = state;
            status.log_fault(prefix, &fault);
            status.error = Some(fault);
        });
        (kind, message)
    }
}

/// One revision of a function.
pub(super) struct Function {
    pub(super) shared: Arc<Shared>,
    pub(super) name: String,
    pub(super) group: String,
    pub(super) definition: Definition,
    /// The revision starts again when these change.
    pub(super) shared_outputs: BTreeSet<String>,
    pub(super) definitions: watch::Receiver<Definitions>,
}

impl Function {
    /// Completes when this revision must end, because the definition has changed or the worker is exiting.
    pub(super) async fn ended(&self) {
        let mut definitions = self.definitions.clone();
        // An error means that the worker is gone, which ends the revision too.
        let _ = definitions.wait_for(|definitions| !self.is_in(definitions)).await;
    }

    /// Waits until the worker has read all committed definitions. Succeeds only if this revision is still among them.
    pub(super) async fn confirm_current(&self) -> Result<(), Failure> {
        const ACTION: &str = "confirm that the function's definition is current";
        let admin = self.shared.client.admin();
        let topic = definitions_topic(&self.shared.options.pool);
        let ends = admin.last_stable_offsets(&topic, &[DEFINITIONS_PARTITION]).await;
        let end = ends.map_err(|error| Failure::cannot(ACTION, &error))?.first().and_then(|end| end.offset);
        let mut definitions = self.definitions.clone();
        let confirmed =
            definitions.wait_for(|definitions| definitions.position >= end && self.is_in(definitions));
        match timeout(CONFIRM_TIMEOUT, confirmed).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Failure::cannot(ACTION, &format!("timed out reading {topic}"))),
        }
    }

    fn is_in(&self, definitions: &Definitions) -> bool {
        let identity = |definition: &Definition| (definition.incarnation, definition.revision);
        definitions.functions.get(&self.name).map(identity) == Some(identity(&self.definition))
            && definitions.shared_outputs(&self.name, &self.definition) == self.shared_outputs
    }

    pub(super) fn update_status(&self, change: impl FnOnce(&mut Status)) {
        self.shared.statuses.update(&self.name, change);
    }

    /// Reports an event in the worker's output and in the function's log. The message must not quote a record.
    pub(super) fn report(&self, kind: EventKind, message: String) {
        self.update_status(|status| status.log(now_ms(), &message));
        (self.shared.report)(Event::of_function(kind, &self.name, message));
    }

    /// Shows a failure in the status, and reports it like an event. The worker's output gets the complete message.
    pub(super) fn report_failure(&self, failure: &Failure) {
        let (kind, message) = self.shared.show_failure(&self.name, failure);
        (self.shared.report)(Event::of_function(kind, &self.name, message));
    }

    /// Whether the input topic is a different one than at the deployment. Fails if it does not exist.
    pub(super) async fn is_input_recreated(&self) -> Result<bool, Failure> {
        let described = self.shared.client.admin().describe_topic(&self.definition.spec.input).await;
        let described = described.map_err(|error| Failure::cannot("read the input topic", &error))?;
        Ok(described.summary.topic_id != self.definition.input_topic_id)
    }

    /// Returns the group's offsets in the input. Fails if the group does not exist.
    pub(super) async fn stored_offsets(&self) -> Result<Vec<GroupOffset>, Failure> {
        let mut offsets = match self.shared.client.admin().describe_group(&self.group).await {
            Ok(group) => group.offsets,
            Err(GroupError::Unknown { .. }) => return Err(self.offsets_missing()),
            Err(error) => return Err(Failure::cannot("describe the function's group", &error)),
        };
        offsets.retain(|entry| entry.topic == self.definition.spec.input);
        Ok(offsets)
    }

    /// Returns the failure of a function whose position is unknown.
    pub(super) fn offsets_missing(&self) -> Failure {
        let message = format!(
            "the committed offsets have expired or were deleted; choose where to continue with `{} --to earliest` or `--to latest`",
            self.reset_command()
        );
        Failure::new(Cause::Stop, message)
    }

    /// Returns the command that moves the function's position, without its last options. Group and topic names need no quoting.
    pub(super) fn reset_command(&self) -> String {
        format!("cairn group reset-offsets {} --topic={}", self.group, self.definition.spec.input)
    }
}

/// Returns the time in milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the wall clock of the worker")]
pub(super) fn now_ms() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}
