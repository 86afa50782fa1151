//! Records who requested each administrative change. The listeners run every call in the scope of its [`Caller`].
//!
//! A call can end before its result is known, because the client disconnects or its deadline passes, and the change may
//! still happen. An [`Audit`] that is dropped unfinished therefore records the request with an unknown outcome.
//!
//! Each request has one event, which summarizes it, and as many lines in the audit log as its items need.

mod commits;
mod records;
pub(crate) mod text;
mod writes;

pub(crate) use commits::{CommitAudit, CommitSeries, OutsideCommit};
pub use writes::WriteAudit;

use crate::{
    Context,
    security::{ANONYMOUS, AuditEntry, AuditLog},
};
use cairn_base::ids::BrokerId;
use cairn_metadata::{ClusterState, Command};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
};

/// The number of items of a request that its event, or one line of the audit log, lists.
const ITEMS_LISTED_MAX: usize = 10;
/// More than a valid request can have.
const SETTINGS_LISTED_MAX: usize = 100;
const SETTING_NAME_CHARACTERS_MAX: usize = 100;
const VALUE_CHARACTERS_MAX: usize = 1024;
/// The outcome of a write that takes effect if its transaction commits.
const IN_TRANSACTION: &str = "in_transaction";

tokio::task_local! {
    static CALLER: Caller;
}

/// The client that made a call.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The context of the call.
    pub context: Context,
    /// The log that records the call's changes.
    pub audit_log: AuditLog,
}

impl Caller {
    /// Attributes the administrative changes that `call` makes to this client, and waits until the audit log has synced them.
    pub fn scope<F: Future>(self, call: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, AuditLog::with_synced_changes(call))
    }
}

/// An administrative request in flight. Dropping it records the event.
#[derive(Debug)]
#[must_use = "dropping an audit records an unknown outcome"]
pub struct Audit {
    operation: &'static str,
    /// `None` for a call from within the process.
    caller: Option<Caller>,
    topic: Option<String>,
    group: Option<String>,
    broker: Option<BrokerId>,
    detail: Option<String>,
    /// In request order. The audit log omits those that are `None`.
    items: Vec<Option<String>>,
    items_per_line: usize,
    settings: BTreeMap<String, Option<String>>,
    /// The command that has the settings, and the state before it.
    proposal: Option<Box<(Command, Arc<ClusterState>)>>,
    /// A further topic for which the audit log repeats the lines.
    other_topic: Option<String>,
    outcome: &'static str,
    error: Option<String>,
}

impl Audit {
    /// Begins to audit a request of the current caller.
    pub fn begin(operation: &'static str) -> Self {
        let caller = CALLER.try_with(Caller::clone).ok();
        let outcome = "unknown";
        Self {
            operation,
            caller,
            topic: None,
            group: None,
            broker: None,
            detail: None,
            items: Vec::new(),
            items_per_line: ITEMS_LISTED_MAX,
            settings: BTreeMap::new(),
            proposal: None,
            other_topic: None,
            outcome,
            error: None,
        }
    }

    /// Begins to audit a command that changes topics or settings. Returns `None` for other commands, and for an
    /// internal topic, which the broker creates by itself.
    pub(crate) fn of_command(command: &Command, image: &Arc<ClusterState>) -> Option<Self> {
        let name = |id| image.topic(id).map_or_else(|| id.to_string(), |topic| topic.name.clone());
        let mut audit = match command {
            Command::CreateTopic { internal: true, .. } => return None,
            Command::CreateTopic { name, partitions, configs, .. } => Self::begin("create_topic")
                .topic(name)
                .settings(configs, &[])
                .setting("partitions", Some(partitions)),
            Command::AlterTopic { topic, partitions, set, reset, .. } => Self::begin("alter_topic")
                .topic(&name(*topic))
                .settings(set, reset)
                .setting("partitions", *partitions),
            Command::CreateLinkedTopic { link, create } => Self::of_command(create, image)?.link(link),
            Command::LinkTopic { topic, link } => Self::begin("link_topic").topic(&name(*topic)).link(link),
            Command::PromoteTopic { topic, link } => {
                Self::begin("promote_topic").topic(&name(*topic)).link(link)
            }
            Command::DeleteTopic { topic } => Self::begin("delete_topic").topic(&name(*topic)),
            Command::AlterThrottles { broker: None, set, reset } => {
                Self::begin("alter_throttle").settings(set, reset)
            }
            Command::AlterThrottles { broker: Some(broker), set, reset } => {
                Self::begin("alter_throttle").broker(*broker).settings(set, reset)
            }
            Command::AlterGroup { group, set, reset } => {
                Self::begin("alter_group").group(group).settings(set, reset)
            }
            Command::AlterTopicDefaults { set, reset } => {
                Self::begin("alter_topic_defaults").settings(set, reset)
            }
            _ => return None,
        };
        let log = audit.caller.as_ref().and_then(|caller| caller.audit_log.if_enabled());
        audit.proposal = log.map(|_| Box::new((command.clone(), Arc::clone(image))));
        Some(audit)
    }

    /// Names the topic that the request changes.
    pub fn topic(mut self, topic: &str) -> Self {
        self.topic = Some(topic.to_owned());
        self
    }

    /// Names the group that the request changes.
    pub fn group(mut self, group: &str) -> Self {
        self.group = Some(group.to_owned());
        self
    }

    /// Names the broker that the request changes.
    pub fn broker(mut self, broker: BrokerId) -> Self {
        self.broker = Some(broker);
        self
    }

    /// Describes the request's arguments.
    pub fn detail(mut self, detail: impl Display) -> Self {
        self.detail = Some(detail.to_string());
        self
    }

    /// Names the request's link. The name is not validated yet, and may have any length.
    fn link(self, link: &str) -> Self {
        self.detail(format_args!("link={}", text::name(link)))
    }

    /// Names the topic that the request changes through an alias.
    pub(crate) fn other_topic(mut self, topic: &str) -> Self {
        self.other_topic = (self.topic.as_deref() != Some(topic)).then(|| topic.to_owned());
        self
    }

    /// Adds a setting's new value, if the request has one.
    pub(crate) fn setting(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            self.insert_setting(name, Some(&value.to_string()));
        }
        self
    }

    fn settings(mut self, set: &BTreeMap<String, String>, reset: &[String]) -> Self {
        for name in BTreeSet::from_iter(reset).into_iter().take(SETTINGS_LISTED_MAX) {
            self.insert_setting(name, None);
        }
        for (name, value) in set.iter().take(SETTINGS_LISTED_MAX) {
            self.insert_setting(name, Some(value));
        }
        self
    }

    fn insert_setting(&mut self, name: &str, value: Option<&str>) {
        let value = value.map(|value| text::shortened(value, VALUE_CHARACTERS_MAX));
        self.settings.insert(text::shortened(name, SETTING_NAME_CHARACTERS_MAX), value);
    }

    /// Describes the request's items. The event lists the first few, and the audit log all of them.
    pub(crate) fn items(mut self, items: impl ExactSizeIterator<Item = String>) -> Self {
        let more = items.len().checked_sub(ITEMS_LISTED_MAX).filter(|more| *more > 0);
        let log = self.caller.as_ref().and_then(|caller| caller.audit_log.if_enabled());
        self.items = items.take(log.map_or(ITEMS_LISTED_MAX, |_| usize::MAX)).map(Some).collect();
        let first = self.items.iter().flatten().take(ITEMS_LISTED_MAX).cloned();
        let listed: Vec<_> = first.chain(more.map(|more| format!("and {more} more"))).collect();
        self.detail(listed.join("; "))
    }

    /// Like `items`, with a line for each item.
    pub(crate) fn all_items(mut self, items: Vec<String>) -> Self {
        self.items_per_line = 1;
        self.items(items.into_iter())
    }

    /// Omits the denied items after the first line, so that a caller without permissions cannot fill the log's queue with a few
    /// requests. Denials have their own lines.
    pub(crate) fn only_allowed(mut self, allowed: impl Iterator<Item = bool>) -> Self {
        for (item, is_allowed) in self.items.iter_mut().zip(allowed).skip(ITEMS_LISTED_MAX) {
            item.take_if(|_| !is_allowed);
        }
        self
    }

    /// No valid setting is a secret, but a client may send its own configuration by mistake.
    fn hides_values(&self) -> bool {
        self.outcome != "succeeded"
            && self.proposal.as_deref().is_some_and(|(command, image)| image.check(command).is_err())
    }

    fn write_to_audit_log(&mut self) {
        let Some(Caller { context, audit_log }) = &self.caller else { return };
        let resource = match (&self.topic, &self.group, self.broker) {
            (Some(topic), ..) => format!("topic:{topic}"),
            (_, Some(group), _) => format!("group:{group}"),
            (.., Some(broker)) => format!("broker:{broker}"),
            _ => "cluster".into(),
        };
        let mut settings = std::mem::take(&mut self.settings);
        if self.hides_values() {
            settings.values_mut().flatten().for_each(|value| *value = "[hidden]".into());
        }
        let has_items = !self.items.is_empty();
        let items: Vec<String> = self.items.drain(..).flatten().collect();
        let mut details: Vec<_> =
            items.chunks(self.items_per_line).map(|line| Some(line.join("; "))).collect();
        if !has_items {
            details.push(self.detail.clone());
        }
        let other = self.other_topic.as_ref().map(|topic| format!("topic:{topic}"));
        for resource in std::iter::once(resource).chain(other) {
            let entry = AuditEntry::of_principal(&context.principal, self.operation, resource, self.outcome);
            for detail in &details {
                audit_log.record_change(AuditEntry {
                    detail: detail.clone(),
                    settings: settings.clone(),
                    ..entry.clone()
                });
            }
        }
    }

    /// Records the request with its result.
    pub fn finish<T, E: Display>(self, result: &Result<T, E>) {
        self.finish_items([result]);
    }

    /// Records the request with the result of each of its items.
    pub(crate) fn finish_items<'a, T: 'a, E: Display + 'a>(
        mut self,
        results: impl IntoIterator<Item = &'a Result<T, E>>,
    ) {
        let mut has_success = false;
        let mut failed = Vec::new();
        for (index, result) in results.into_iter().enumerate() {
            match result {
                Ok(_) => has_success = true,
                Err(error) => {
                    self.error.get_or_insert_with(|| error.to_string());
                    failed.push(index);
                }
            }
        }
        for index in failed {
            if has_success && let Some(Some(item)) = self.items.get_mut(index) {
                item.push_str(" (error)");
            }
        }
        self.outcome = match (&self.error, has_success) {
            (None, _) => "succeeded",
            (Some(_), true) => "partial",
            (Some(_), false) => "error",
        };
    }

    /// Runs `change` and records the request with its result.
    pub async fn run<T, E: Display>(self, change: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let result = change.await;
        self.finish(&result);
        result
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.write_to_audit_log();
        // Errors have their own kind, so that the rate limit applies to a client that retries indefinitely.
        let (event, message) = match self.outcome {
            "error" => ("admin_request_failed", "administrative request failed"),
            _ => ("admin_request", "administrative request"),
        };
        let context = self.caller.as_ref().map(|caller| &caller.context);
        tracing::info!(
            // Released log filters name this target.
            target: "cairn_service::admin::audit",
            event,
            operation = self.operation,
            topic = self.topic,
            group = self.group,
            broker = self.broker.map(BrokerId::get),
            detail = self.detail,
            outcome = self.outcome,
            error = self.error,
            principal = context.map(|context| match context.principal.name() {
                ANONYMOUS => "anonymous",
                name => name,
            }),
            client_id = context.map(|context| &*context.client_id),
            client_address =
                context.and_then(|context| context.principal.address()).map(tracing::field::display),
            protocol = context.map(|context| context.listener.name()),
            "{message}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::ClusterId;

    #[test]
    fn unfinished_change_hides_only_invalid_values() {
        let mut image = ClusterState::new();
        image.cluster = Some(ClusterId(uuid::Uuid::from_u128(1)));
        image.feature_level = cairn_base::levels::FeatureLevel::LATEST;
        let image = Arc::new(image);
        for (name, is_hidden) in [("retention.ms", false), ("sasl.jaas.config", true)] {
            let set = BTreeMap::from([(name.to_owned(), "7000000".to_owned())]);
            let command = Command::AlterTopicDefaults { set, reset: Vec::new() };
            let mut audit = Audit::of_command(&command, &image).unwrap();
            audit.proposal = Some(Box::new((command, Arc::clone(&image))));
            assert_eq!(audit.hides_values(), is_hidden);
        }
    }
}
