//! Audits the changes that arrive as data traffic: records and the ends of transactions. They get no event, so a broker
//! without an audit log does no work for them.

use super::{
    IN_TRANSACTION,
    records::{self, Change},
};
use crate::{
    Base, Context,
    security::{AuditEntry, AuditLog},
};
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::blocking::run_sized;
use cairn_proto::record::Batch;

/// A write in flight. Dropping it records its changes.
#[derive(Debug)]
#[must_use = "dropping an audit records an unknown outcome"]
pub struct WriteAudit {
    log: AuditLog,
    entries: Vec<AuditEntry>,
    /// The outcome of a success.
    success: &'static str,
}

impl WriteAudit {
    fn begin(log: &AuditLog, context: &Context, changes: Vec<Change>, success: &'static str) -> Box<Self> {
        let entry = |Change { action, resource, detail }| AuditEntry {
            detail,
            ..AuditEntry::of_principal(&context.principal, action, resource, "unknown")
        };
        Box::new(Self { log: log.clone(), entries: changes.into_iter().map(entry).collect(), success })
    }

    /// Begins to audit a batch, if it may hold definitions. A broker that forwards a batch audits it, because the leader does not
    /// learn the client.
    pub(crate) fn of_batch(
        base: &Base,
        context: &Context,
        partition: TopicPartition,
        batch: &Bytes,
    ) -> Option<Box<Self>> {
        let log = base.security().audit_log().if_enabled()?;
        context.principal.address()?;
        let image = base.image();
        let topic = image
            .topic(partition.topic)
            .filter(|topic| records::holds_definitions(&topic.name, partition.partition))?;
        let batch = Batch::parse(batch.clone()).ok()?;
        let changes = run_sized(batch.total_bytes(), || records::changes(&image, &topic.name, &batch));
        let success = if batch.header().is_transactional() { IN_TRANSACTION } else { "succeeded" };
        Some(Self::begin(log, context, changes, success))
    }

    /// Begins to audit the commit of a transaction, if it has the id with which the tools change a pool.
    pub(crate) fn of_transaction(base: &Base, context: &Context, id: &str) -> Option<Box<Self>> {
        let log = base.security().audit_log().if_enabled()?;
        // That id is the name of the pool's topic.
        let resource = format!("pool:{}", cairn_pool::pool_of_topic(id)?);
        let change = Change { action: "commit_definitions", resource, detail: None };
        Some(Self::begin(log, context, vec![change], "succeeded"))
    }

    /// Records the write, if it is audited. `is_rejection` says whether an error proves that the write had no effect.
    pub fn finish<T, E>(
        audit: Option<Box<Self>>,
        result: &Result<T, E>,
        is_rejection: impl FnOnce(&E) -> bool,
    ) {
        let Some(mut audit) = audit else { return };
        let outcome = match result.as_ref().map_err(is_rejection) {
            Ok(_) => audit.success,
            Err(true) => "error",
            Err(false) => return,
        };
        audit.entries.iter_mut().for_each(|entry| entry.outcome = outcome);
    }
}

impl Drop for WriteAudit {
    fn drop(&mut self) {
        self.entries.drain(..).for_each(|entry| self.log.record_change(entry));
    }
}
