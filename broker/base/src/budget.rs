//! Memory budgets for the state that clients create. Each object holds a [`Charge`] for its estimated size.
//!
//! * Up to three quarters of a budget, every request is admitted.
//! * The last quarter is a reserve. A client may grow only while it holds less than is free, and the largest client only while it
//!   holds less than an eighth of that. A flood therefore leaves room for other clients.
//! * Loaded and replicated state is always accepted. It has no owner, and never takes the reserve. It may be another client's
//!   flood, so a client that holds less is not the largest. That exemption ends at the budget's real limit, because each restart
//!   turns a flood's own state into loaded state.
//!
//! A budget rejects new state instead of evicting producers or offsets: a log that has forgotten a producer would append
//! its retry twice.

mod client;
#[cfg(test)]
mod tests;

pub use client::Client;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// With this many accounts, a budget no longer distinguishes new client ids.
const ACCOUNTS_MAX: usize = 1024;
/// The further hosts of an application share one account, so that a job that gets a new address for each run adds up.
const HOSTS_MAX: usize = 32;
/// In the reserve, the largest client may hold the free bytes divided by this number.
const LARGEST_CLIENT_DIVISOR: usize = 8;

/// A broker's budgets. They are separate, so that a flood of one kind does not block the others. The default has no limits.
#[derive(Clone, Debug, Default)]
pub struct Budgets {
    /// The producer state of all replicas.
    pub producers: Budget,
    /// Consumer groups, with their members and offsets.
    pub groups: Budget,
    /// Queues, with their members and delivery state.
    pub queues: Budget,
    /// Transactional ids.
    pub transactional_ids: Budget,
    /// Fetch sessions and share sessions.
    pub sessions: Budget,
}

impl Budgets {
    /// Divides `state-memory-bytes-max`.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            producers: Budget::new("producers", bytes_max / 8 * 3),
            groups: Budget::new("groups", bytes_max / 4),
            queues: Budget::new("queues", bytes_max / 16),
            transactional_ids: Budget::new("transactional-ids", bytes_max / 16 * 3),
            sessions: Budget::new("sessions", bytes_max / 8),
        }
    }

    /// Reports each budget.
    pub fn usage(&self) -> [Usage; 5] {
        [&self.producers, &self.groups, &self.queues, &self.transactional_ids, &self.sessions]
            .map(Budget::usage)
    }
}

/// The memory for one kind of state. Clones share it. The default has no limit.
#[derive(Clone)]
pub struct Budget(Arc<Mutex<Ledger>>);

/// The use of a budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The kind of state.
    pub kind: &'static str,
    /// The sum of all charges.
    pub bytes: usize,
    /// The size of the budget.
    pub bytes_max: usize,
    /// The number of rejections since startup.
    pub rejections: u64,
    /// The client that holds the most, and its bytes.
    pub largest: Option<(Client, usize)>,
}

/// A budget has no room for this client. The request may succeed later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverBudget {
    kind: &'static str,
    client: Arc<Client>,
}

impl fmt::Display for OverBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, client } = self;
        write!(
            f,
            "{client} has used up its share of the broker's memory for {kind} (state-memory-bytes-max): \
             reuse existing ones, or retry after some have expired"
        )
    }
}

impl std::error::Error for OverBudget {}

#[derive(Default)]
struct Ledger {
    kind: &'static str,
    bytes_max: usize,
    unowned: usize,
    /// The sum of `accounts`.
    owned: usize,
    /// The bytes of each client that holds any.
    accounts: BTreeMap<Arc<Client>, usize>,
    rejections: u64,
}

impl Ledger {
    fn reserve_start(&self) -> usize {
        self.bytes_max - self.bytes_max / 4
    }

    /// Returns the account that pays for a client.
    fn account(&self, client: &Client) -> Arc<Client> {
        let existing = |client: &Client| self.accounts.get_key_value(client).map(|(key, _)| Arc::clone(key));
        existing(client).unwrap_or_else(|| {
            let client =
                if self.accounts.len() < ACCOUNTS_MAX { client.clone() } else { client.with_any_id() };
            let shared = client.on_any_host();
            let following = self.accounts.range::<Client, _>(&shared..);
            let hosts = following.take_while(|(other, _)| other.is_same_application(&client)).count();
            match existing(&client) {
                Some(account) => account,
                None if hosts < HOSTS_MAX => Arc::new(client),
                None => existing(&shared).unwrap_or_else(|| Arc::new(shared)),
            }
        })
    }

    fn has_room(&self, account: &Client, bytes: usize) -> bool {
        let used = (self.unowned.min(self.reserve_start()) + self.owned).saturating_add(bytes);
        if used <= self.reserve_start() {
            return true;
        }
        let Some(free) = self.bytes_max.checked_sub(used) else { return false };
        let held = self.accounts.get(account).copied().unwrap_or(0) + bytes;
        let really_free = free.saturating_sub(self.unowned.saturating_sub(self.reserve_start()));
        held <= free / LARGEST_CLIENT_DIVISOR
            || (held <= really_free && self.unowned > held)
            || (held <= free && self.accounts.values().any(|other| *other > held))
    }

    /// Replaces a charge of `from` bytes with one of `to` bytes.
    fn change(&mut self, account: &Arc<Client>, from: usize, to: usize) {
        self.owned = self.owned - from + to;
        let held = self.accounts.entry(Arc::clone(account)).or_default();
        *held = *held - from + to;
        if *held == 0 {
            self.accounts.remove(account);
        }
    }
}

impl Budget {
    /// Creates a budget. `kind` names it in errors and metrics.
    pub fn new(kind: &'static str, bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Ledger { kind, bytes_max, ..Ledger::default() })))
    }

    /// Charges a client for a new object.
    ///
    /// # Errors
    /// The client has used up its share.
    pub fn admit(&self, client: &Client, bytes: usize) -> Result<Charge, OverBudget> {
        let mut charge = Charge { budget: self.clone(), owner: None, owned: 0, unowned: 0 };
        charge.try_resize(client, bytes)?;
        Ok(charge)
    }

    /// Charges for loaded or replicated state, even beyond the limit.
    pub fn charge(&self, bytes: usize) -> Charge {
        self.lock().unowned += bytes;
        Charge { budget: self.clone(), owner: None, owned: 0, unowned: bytes }
    }

    /// Reports the current use.
    pub fn usage(&self) -> Usage {
        let ledger = self.lock();
        let largest = ledger.accounts.iter().max_by_key(|(_, bytes)| **bytes);
        Usage {
            kind: ledger.kind,
            bytes: ledger.owned + ledger.unowned,
            bytes_max: ledger.bytes_max,
            rejections: ledger.rejections,
            largest: largest.map(|(client, bytes)| (Client::clone(client), *bytes)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self::new("state", usize::MAX)
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget").finish_non_exhaustive()
    }
}

/// An object's part of a budget, which is released on drop.
#[derive(Debug)]
#[must_use]
pub struct Charge {
    budget: Budget,
    owner: Option<Arc<Client>>,
    owned: usize,
    /// The part that was charged before the object had an owner.
    unowned: usize,
}

impl Charge {
    /// The charged size.
    pub fn bytes(&self) -> usize {
        self.owned + self.unowned
    }

    /// The client that pays for the object's growth.
    pub fn owner(&self) -> Option<&Arc<Client>> {
        self.owner.as_ref()
    }

    /// Sets the size, even beyond the limit.
    pub fn resize(&mut self, bytes: usize) {
        if bytes == self.bytes() {
            return;
        }
        let mut ledger = self.budget.lock();
        let mut unowned = bytes;
        if let Some(owner) = &self.owner {
            unowned = self.unowned.min(bytes);
            ledger.change(owner, self.owned, bytes - unowned);
        }
        ledger.unowned = ledger.unowned - self.unowned + unowned;
        self.unowned = unowned;
        self.owned = bytes - unowned;
    }

    /// Sets the size at a client's request. The owner pays for any growth. If there is none, `client` becomes the owner.
    ///
    /// # Errors
    /// The size would grow, and the owner has used up its share. Nothing changed.
    pub fn try_resize(&mut self, client: &Client, bytes: usize) -> Result<(), OverBudget> {
        if bytes <= self.bytes() {
            self.resize(bytes);
            return Ok(());
        }
        let growth = bytes - self.bytes();
        let mut ledger = self.budget.lock();
        let owner = self.owner.clone().unwrap_or_else(|| ledger.account(client));
        if !ledger.has_room(&owner, growth) {
            ledger.rejections += 1;
            return Err(OverBudget { kind: ledger.kind, client: owner });
        }
        ledger.change(&owner, 0, growth);
        self.owned += growth;
        self.owner = Some(owner);
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
