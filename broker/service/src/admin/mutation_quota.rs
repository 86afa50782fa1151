//! Enforces `controller_mutation_rate` for all protocols. A valid change costs one token for each partition that it creates or
//! deletes. A client without debt may make a change of any size.

use crate::{Admin, AdmissionError, Context, ListenerKind, TopicError};
use cairn_access::QuotaKey;
use std::time::Duration;

const KEY: QuotaKey = QuotaKey::ControllerMutationRate;

tokio::task_local! {
    /// Set within [`without_rejections`].
    static NEVER_REJECTS: ();
}

/// Runs a request whose changes are charged even if the client is in debt. The caller must pause the client afterwards.
pub async fn without_rejections<F: Future>(request: F) -> F::Output {
    NEVER_REJECTS.scope((), request).await
}

impl Admin {
    pub(super) fn has_mutation_quota(&self, context: &Context) -> bool {
        self.base.security().quota(context, KEY).is_some()
    }

    /// Charges a change of this many partitions, and returns what is left of `timeout`. A Kafka client in debt is rejected,
    /// and retries by itself. Another client waits here, if that leaves half of its timeout for the change.
    pub(super) async fn charge_mutations(
        &self,
        context: &Context,
        partitions: impl TryInto<u32>,
        timeout: Duration,
    ) -> Result<Duration, TopicError> {
        let security = self.base.security();
        let amount = f64::from(partitions.try_into().unwrap_or(u32::MAX));
        if NEVER_REJECTS.try_with(|()| ()).is_ok() {
            security.charge(context, KEY, amount);
            return Ok(timeout);
        }
        let started = self.base.clock.now();
        let mut waited = Duration::ZERO;
        while let Err(debt) = security.try_charge(context, KEY, amount) {
            if context.listener == ListenerKind::Kafka || waited + debt > timeout / 2 {
                return Err(TopicError::Throttled { retry_after: debt });
            }
            let pause = security.pause(context, security.pause_for(debt));
            self.base
                .admission
                .draining()
                .run_until_cancelled(pause)
                .await
                .ok_or(AdmissionError::ShuttingDown)?;
            waited = self.base.clock.now().since(started);
        }
        Ok(timeout.saturating_sub(waited))
    }
}
