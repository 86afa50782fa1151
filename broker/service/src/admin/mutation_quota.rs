//! Enforces `controller_mutation_rate` for all protocols. A valid change costs one token for each partition that it creates or
//! deletes. A client without debt may make a change of any size.

use crate::{Admin, AdmissionError, Context, ListenerKind, TopicError};
use cairn_access::QuotaKey;
use std::time::Duration;

const KEY: QuotaKey = QuotaKey::ControllerMutationRate;

/// What happens to a change of a client that is in debt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InDebt {
    Charge,
    Reject,
    /// Waits if that leaves half of the timeout for the change, and otherwise rejects it.
    Wait,
}

tokio::task_local! {
    /// Replaces the listener's default for one request.
    static IN_DEBT: InDebt;
}

/// Runs a request whose changes are charged even if the client is in debt. The caller must pause the client afterwards.
pub async fn without_rejections<F: Future>(request: F) -> F::Output {
    IN_DEBT.scope(InDebt::Charge, request).await
}

/// Runs a request with many changes. It rejects those that exceed the quota, because their waits would add up beyond its timeout.
pub(super) async fn without_waits<F: Future>(request: F) -> F::Output {
    IN_DEBT.scope(InDebt::Reject, request).await
}

impl Admin {
    pub(super) fn has_mutation_quota(&self, context: &Context) -> bool {
        self.base.security().quota(context, KEY).is_some()
    }

    /// Charges a change of this many partitions, and returns what is left of `timeout`. By default, a Kafka client in debt is
    /// rejected and retries by itself, and another client waits.
    pub(super) async fn charge_mutations(
        &self,
        context: &Context,
        partitions: impl TryInto<u32>,
        timeout: Duration,
    ) -> Result<Duration, TopicError> {
        let security = self.base.security();
        let amount = f64::from(partitions.try_into().unwrap_or(u32::MAX));
        let default = if context.listener == ListenerKind::Kafka { InDebt::Reject } else { InDebt::Wait };
        let in_debt = IN_DEBT.try_with(|chosen| *chosen).unwrap_or(default);
        if in_debt == InDebt::Charge {
            security.charge(context, KEY, amount);
            return Ok(timeout);
        }
        let started = self.base.clock.now();
        let mut waited = Duration::ZERO;
        while let Err(debt) = security.try_charge(context, KEY, amount) {
            if in_debt == InDebt::Reject || waited + debt > timeout / 2 {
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
