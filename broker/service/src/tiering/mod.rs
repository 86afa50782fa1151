//! The broker's handle on tiered storage. A broker without `remote-store` has none.

mod host;
mod lineage;
#[doc(hidden)]
pub mod restore;
mod restore_notes;
mod startup;

use crate::Broker;
use cairn_objects::Store;
use cairn_tier::{Tier, TierOptions, TierSetup};
use host::BrokerHost;
use std::sync::Arc;
use tokio::runtime;

/// The tier, and the runtime that it runs on.
pub(crate) struct Tiering {
    tier: Tier,
    runtime: runtime::Handle,
}

impl Broker {
    /// Creates the tier. Call it once, before the listeners serve, and spawn [`Tier::tasks`] on `runtime`. `url` is
    /// shown to operators, so it must not contain credentials.
    #[doc(hidden)]
    pub fn start_tier(
        &self,
        store: Arc<dyn Store>,
        url: String,
        options: TierOptions,
        runtime: runtime::Handle,
    ) -> Tier {
        let host = Arc::new(BrokerHost { metadata: self.metadata().clone(), runtime: runtime.clone() });
        let replicas = self.replicas().clone();
        let clock = self.clock().clone();
        let setup = TierSetup { broker: self.id(), store, url, host, replicas, clock, options };
        let executor = runtime.clone();
        let tier =
            self.inner.tiering.get_or_init(|| Tiering { tier: Tier::new(setup), runtime }).tier.clone();
        tier.supply_repairs(move |download| drop(executor.spawn(download)));
        tier
    }

    /// The tier, if this broker has a store.
    #[doc(hidden)]
    pub fn tier(&self) -> Option<&Tier> {
        self.inner.tiering.get().map(|tiering| &tiering.tier)
    }

    /// The runtime that must poll every request to the store.
    #[doc(hidden)]
    pub fn tier_runtime(&self) -> Option<&runtime::Handle> {
        self.inner.tiering.get().map(|tiering| &tiering.runtime)
    }
}
