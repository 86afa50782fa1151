//! Enforces quotas on this broker, with token buckets that all protocols share. A request is charged after the fact, and its
//! client then pauses until the debt is paid.

use super::{
    Client, ClientProblem, LoginError, Security,
    connections::{ConnectionPermit, Holder},
};
use crate::Context;
use cairn_access::{EntityName, QuotaEntity, QuotaKey, QuotaValue};
use cairn_base::clock::Monotonic;
use cairn_pacing::TokenBucket;
use std::{collections::HashMap, future::poll_fn, pin::pin, sync::Arc, time::Duration};
use tokio::time::sleep;

/// An idle client may use this much of its rate at once.
const BURST: Duration = Duration::from_secs(1);
/// The same for `controller_mutation_rate`. It equals Kafka's default, because applications create their topics together.
const MUTATION_BURST: Duration = Duration::from_secs(11);
/// Clients choose their ids, so the buckets are limited. Beyond the limit, one user's new ids share a bucket.
const BUCKETS_MAX: usize = 10_000;
/// A paused client checks this often whether its quota was raised or removed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A new connection waits at most this long for `connection_creation_rate`, and is otherwise closed.
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);
/// A day bounds every debt, far below overflow.
const DEBT_SECONDS_MAX: f64 = 86_400.0;

/// The buckets, by quota and by the clients that share it. Pure.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    buckets: HashMap<(QuotaKey, QuotaEntity), TokenBucket>,
    swept_at: Monotonic,
}

impl Buckets {
    /// Takes `amount` tokens, or returns them if it is negative. Returns the time until the bucket is out of debt.
    fn charge(
        &mut self,
        mut id: (QuotaKey, QuotaEntity),
        rate: f64,
        amount: f64,
        now: Monotonic,
    ) -> Duration {
        if self.buckets.len() >= BUCKETS_MAX && now.since(self.swept_at) >= BURST {
            self.swept_at = now;
            self.buckets.retain(|_, bucket| bucket.refill(now.0).used() > 0.0);
        }
        if self.buckets.len() >= BUCKETS_MAX && !self.buckets.contains_key(&id) {
            id.1 = QuotaEntity::new(id.1.user, None, None);
        }
        let burst = if id.0 == QuotaKey::ControllerMutationRate { MUTATION_BURST } else { BURST };
        // The rate may have changed. The used tokens carry over, and are paid at the new rate.
        let full = TokenBucket::full(rate, rate * burst.as_secs_f64(), now.0);
        let bucket = self.buckets.entry(id).or_insert(full);
        let used = bucket.refill(now.0).used() + amount;
        *bucket = full;
        bucket.take(used.min(rate * DEBT_SECONDS_MAX)).delay()
    }
}

fn user_name(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}

impl Security {
    /// Applies the quotas of a new connection's address. The error names the quota that rejects it.
    pub(crate) async fn admit_connection(&self, client: &Client) -> Result<(), QuotaKey> {
        let state = self.state();
        let address = client.address.ip().to_canonical();
        let max = state.quotas.of_address(QuotaKey::ConnectionsMax, address);
        let permit = self.0.connections.add(Holder::Address(address), max).ok_or(QuotaKey::ConnectionsMax)?;
        client.state.lock().address_permit = Some(permit);
        let key = QuotaKey::ConnectionCreationRate;
        if let Some(rate) = state.quotas.of_address(key, address) {
            let entity = QuotaEntity::new(None, None, Some(EntityName::Named(address.to_string())));
            let charge = |amount| {
                self.0.buckets.lock().charge((key, entity.clone()), rate.get(), amount, self.0.clock.now())
            };
            let delay = charge(1.0);
            if delay > CONNECTION_DELAY_MAX {
                charge(-1.0);
                return Err(key);
            }
            sleep(delay).await;
        }
        if client.listener.tls || !client.listener.auth.is_none() {
            let pending = self.0.pending_logins.add(client.evicted.clone());
            client.state.lock().pending = Some(pending);
        }
        Ok(())
    }

    pub(super) fn count_user_connection(&self, principal: &Arc<str>) -> Result<ConnectionPermit, LoginError> {
        let quota = self.state().quotas.of_client(QuotaKey::ConnectionsMax, user_name(principal), "");
        self.0
            .connections
            .add(Holder::User(Arc::clone(principal)), quota.map(|(_, max)| max))
            .ok_or(LoginError::TooManyConnections)
    }

    pub(crate) fn quota(&self, context: &Context, key: QuotaKey) -> Option<(QuotaEntity, QuotaValue)> {
        let session = context.principal.session().filter(|session| !session.is_broker())?;
        self.0.images.borrow().security.quotas.of_client(
            key,
            user_name(&session.principal),
            &context.client_id,
        )
    }

    pub(crate) fn charge(&self, context: &Context, key: QuotaKey, amount: f64) -> Duration {
        let Some((entity, rate)) = self.quota(context, key) else { return Duration::ZERO };
        let delay = self.0.buckets.lock().charge((key, entity), rate.get(), amount, self.0.clock.now());
        if !delay.is_zero() {
            self.record_throttling(context, key);
        }
        delay
    }

    fn record_throttling(&self, context: &Context, key: QuotaKey) {
        if let Some((entity, rate)) = self.quota(context, key) {
            self.record_problem(
                &entity.to_string(),
                ClientProblem::Throttled { entity, key, value_bits: rate.get().to_bits() },
            );
        }
    }

    /// Charges `amount` unless the client is in debt. The error is the time until it has paid that debt.
    pub(crate) fn try_charge(&self, context: &Context, key: QuotaKey, amount: f64) -> Result<(), Duration> {
        let Some((entity, rate)) = self.quota(context, key) else { return Ok(()) };
        let mut buckets = self.0.buckets.lock();
        let now = self.0.clock.now();
        let debt = buckets.charge((key, entity.clone()), rate.get(), 0.0, now);
        if !debt.is_zero() {
            drop(buckets);
            self.record_throttling(context, key);
            return Err(debt);
        }
        buckets.charge((key, entity), rate.get(), amount, now);
        Ok(())
    }

    /// Charges produced or fetched bytes, and returns how long the client must pause.
    pub fn charge_bytes(&self, context: &Context, key: QuotaKey, bytes: usize) -> Duration {
        if key == QuotaKey::ProducerByteRate {
            context.tracker.count_produce_request(bytes);
        }
        self.charge(context, key, u32::try_from(bytes).map_or(f64::from(u32::MAX), f64::from))
    }

    /// Charges the time spent on a request, and returns how long the client must pause.
    pub(crate) fn charge_time(&self, context: &Context, time: Duration) -> Duration {
        self.charge(context, QuotaKey::RequestPercentage, time.as_secs_f64() * 100.0)
    }

    /// How long the client must still pause because of earlier requests.
    pub fn debt(&self, context: &Context, key: QuotaKey) -> Duration {
        self.charge(context, key, 0.0)
    }

    /// The most bytes that one response should have, so that a consumer does not pause for long afterwards.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and a quota is positive"
    )]
    /// Returns the largest fetch response that the client's quota allows: the bytes of one second.
    pub fn fetch_bytes_max(&self, context: &Context) -> usize {
        self.quota(context, QuotaKey::ConsumerByteRate).map_or(usize::MAX, |(_, rate)| rate.get() as usize)
    }

    /// Runs a request and charges the time for which it is polled, which excludes its waits. Returns how long the client must pause.
    pub async fn run_metered<F: Future>(&self, context: &Context, request: F) -> (F::Output, Duration) {
        let is_metered = self.quota(context, QuotaKey::RequestPercentage).is_some();
        let clock = &self.0.clock;
        let mut request = pin!(request);
        let mut working = Duration::ZERO;
        let output = poll_fn(|task| {
            let started = is_metered.then(|| clock.now());
            let polled = request.as_mut().poll(task);
            working += started.map_or(Duration::ZERO, |started| clock.now().since(started));
            polled
        })
        .await;
        (output, if is_metered { self.charge_time(context, working) } else { Duration::ZERO })
    }

    /// Like [`Self::run_metered`], for a request that does not wait.
    pub fn call_metered<T>(&self, context: &Context, request: impl FnOnce() -> T) -> (T, Duration) {
        let started = self.quota(context, QuotaKey::RequestPercentage).map(|_| self.0.clock.now());
        let output = request();
        let working = started.map(|started| self.0.clock.now().since(started));
        (output, working.map_or(Duration::ZERO, |working| self.charge_time(context, working)))
    }

    /// Returns when a pause of `delay` from now ends, or `None` if there is no pause.
    pub fn pause_for(&self, delay: Duration) -> Option<Monotonic> {
        (!delay.is_zero()).then(|| {
            self.0.metrics.throttled_micros.inc_by(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX));
            Monotonic(self.0.clock.now().0.saturating_add(delay))
        })
    }

    /// Waits until the client has paid its debt for `key`.
    pub async fn await_quota(&self, context: &Context, key: QuotaKey) {
        self.pause(context, self.pause_for(self.debt(context, key))).await;
    }

    /// Waits until `end`, or until a changed quota leaves the client without debt. Cancel-safe.
    pub async fn pause(&self, context: &Context, end: Option<Monotonic>) {
        let Some(end) = end else { return };
        let keys = [
            QuotaKey::ProducerByteRate,
            QuotaKey::ConsumerByteRate,
            QuotaKey::RequestPercentage,
            QuotaKey::ControllerMutationRate,
        ];
        loop {
            let left = end.since(self.0.clock.now());
            if left.is_zero() || keys.iter().all(|key| self.debt(context, *key).is_zero()) {
                return;
            }
            sleep(left.min(RECHECK_INTERVAL)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(client: usize) -> (QuotaKey, QuotaEntity) {
        let named = |name: String| Some(EntityName::Named(name));
        (QuotaKey::ProducerByteRate, QuotaEntity::new(named("u".into()), named(client.to_string()), None))
    }

    #[test]
    fn client_that_obeys_its_pauses_gets_its_rate() {
        let mut buckets = Buckets::default();
        let mut now = Monotonic::default();
        for _ in 0..1000 {
            now.0 += buckets.charge(id(1), 1000.0, 300.0, now);
        }
        assert_eq!(now.0.as_secs_f64().round().to_string(), "299", "300,000 bytes, less one second's burst");
        assert_eq!(buckets.charge(id(1), 1000.0, 9500.0, now).as_secs(), 9);
        assert_eq!(
            buckets.charge(id(1), 1e6, 0.0, now),
            Duration::ZERO,
            "a raised quota pays the debt sooner"
        );
    }

    #[test]
    fn invented_client_ids_share_a_bucket_beyond_the_limit() {
        let mut buckets = Buckets::default();
        let delays: Vec<_> = (0..BUCKETS_MAX + 100)
            .map(|client| buckets.charge(id(client), 1.0, 1.0, Monotonic::default()))
            .collect();
        assert_eq!((buckets.buckets.len(), delays[BUCKETS_MAX + 99].as_secs()), (BUCKETS_MAX + 1, 99));
        buckets.charge(id(0), 1.0, 1.0, Monotonic(Duration::from_secs(200)));
        assert_eq!(buckets.buckets.len(), 1);
    }
}
