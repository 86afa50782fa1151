//! The task that proves this cluster's ownership of its objects, and opens or closes the gate.
//!
//! The owner keeps extending the chain of claims, so a copy of its directories soon finds a claim that it does not know.
//! Until then both have the same metadata. A broker therefore trusts only claims that were committed after it started. If
//! none appears, it watches the store before it makes one, which gives a running owner the time to go first.

use crate::{
    context::Context,
    error::TierError,
    gate::{
        Observation,
        claims::{self, Chain, Position},
    },
    restore::{RestoreError, commit, fence_adopted, predecessor},
    status::Ownership,
};
use bytes::Bytes;
use cairn_base::{clock::Monotonic, ids::ClusterId};
use cairn_metadata::{Claim, Command, OwnershipChange, TieringChange};
use std::{sync::Arc, time::Duration};

/// Enough steps to write an inherited claim, write a new one and find it.
const STEPS_MAX: u32 = 4;
/// A claim counts as corrupt after this many corrupt responses in a row.
const CORRUPT_READS_MAX: u32 = 4;

const FOREIGN_CLAIM: &str = "another copy of this cluster's directories has claimed the store";
const FOREIGN_BACKUP: &str =
    "the store has a later metadata backup from another copy of this cluster's directories";
const FOREIGN_EARLIER: &str =
    "another copy of this cluster's directories has used the store, which has no claim of this one";
const FOREIGN_HEARTBEAT: &str = "another copy of this cluster's directories is running, at feature level 3";

/// What a running owner keeps changing.
#[derive(PartialEq, Eq)]
enum Activity {
    Claim(u64),
    /// An owner that runs an earlier release at feature level 3 writes no claims.
    Heartbeat(Bytes),
    None,
}

struct Prover {
    context: Arc<Context>,
    cluster: ClusterId,
    /// The highest claim that a copy may share with this process.
    inherited: u64,
    /// The last activity, and since when every check has found it.
    unchanged: Option<(Activity, Monotonic)>,
    /// Since when this broker has been watching the heartbeat.
    heartbeat_since: Option<Monotonic>,
    corrupt_reads: u32,
}

pub(crate) async fn run(context: Arc<Context>) {
    let Context { host, options, gate, .. } = &*context;
    // Catch up before reading `inherited`. With a stale image, a claim from before this process started would
    // pass as a proof.
    let cluster = loop {
        let image = host.image();
        match image.cluster.filter(|_| image.tiering.store.is_some()) {
            Some(cluster) if catch_up(&context).await.is_ok() => break cluster,
            _ => host.sleep(options.poll_interval).await,
        }
    };
    let mut prover = Prover {
        context: Arc::clone(&context),
        cluster,
        inherited: claim_number(&context),
        unchanged: None,
        heartbeat_since: None,
        corrupt_reads: 0,
    };
    loop {
        let result = prover.check().await;
        if let Err(error) = &result {
            tracing::debug!("cannot check who owns the store: {error}");
            // The failure may also keep a running owner from extending the chain.
            prover.unchanged = None;
            prover.heartbeat_since = None;
        }
        let delay = match gate.ownership() {
            Ownership::Unproven if result.is_ok() => options.poll_interval,
            Ownership::Recovered => options.poll_interval,
            _ if result.is_err() => options.claim_interval / 2,
            _ => options.claim_interval,
        };
        host.sleep(delay).await;
    }
}

/// Fences the sources that an earlier release adopted without a fence. The controller does so once it owns the store.
pub(crate) async fn fence_earlier_adoptions(context: Arc<Context>) {
    let Context { host, options, .. } = &*context;
    loop {
        host.sleep(options.claim_interval).await;
        if host.is_controller() && context.is_store_usable() {
            match fence_adopted(&context).await {
                Ok(()) => return std::future::pending().await,
                Err(error) => tracing::debug!("cannot fence the adopted clusters: {error}"),
            }
        }
    }
}

/// Waits until this broker's image has every command that was committed before the call.
async fn catch_up(context: &Context) -> Result<(), RestoreError> {
    Ok(commit(context, Command::AlterTiering(TieringChange::AdoptPointers(Vec::new()))).await?)
}

fn claim_number(context: &Context) -> u64 {
    context.host.image().tiering.claim.map_or(0, |claim| claim.number)
}

/// Whether a cluster without a store may create a marker. It may not if a later copy of it has used this store.
pub(crate) async fn may_create_marker(context: &Context, cluster: ClusterId) -> Result<bool, RestoreError> {
    // The mount point of a read-only folder may be writable.
    if context.host.image().tiering.restore.is_some() {
        context.check_marker().await?;
    }
    if !predecessor::has_used_store(context, cluster).await? {
        context.gate.close(Ownership::Unproven);
        return Ok(true);
    }
    if context.gate.ownership() == Ownership::Unproven {
        catch_up(context).await?;
        if context.host.image().tiering.store.is_none() {
            close(context, FOREIGN_BACKUP);
        }
    }
    Ok(false)
}

fn close(context: &Context, reason: &str) {
    let was_closed = context.gate.is_deposed();
    context.gate.close(Ownership::NotOwner(reason.into()));
    if !was_closed {
        tracing::warn!(event = "store_not_owned", "{}", TierError::from(context.gate.ownership()));
    }
}

impl Prover {
    /// Compares the store with the metadata, and extends the chain if that is due.
    async fn check(&mut self) -> Result<(), RestoreError> {
        let context = Arc::clone(&self.context);
        let mut may_claim = false;
        for step in 0..STEPS_MAX {
            if context.host.image().tiering.is_recovered {
                context.gate.close(Ownership::Unproven);
                self.unchanged = None;
                return Ok(());
            }
            let found = context.gate.observe().await?;
            let Some(chain) = self.own_chain(&found).await? else { return Ok(()) };
            if chain.proves_ownership(self.inherited) {
                self.heartbeat_since = None;
                context.gate.open(self.inherited);
                may_claim = self.is_claim_due(chain, &found) && step == 0;
            } else if !may_claim {
                may_claim = self.has_watched(&found).await?;
            }
            if !may_claim {
                return Ok(());
            }
            self.extend(chain, &found).await?;
        }
        Ok(())
    }

    /// Returns the state of the chain, unless the store shows that this cluster is not the owner.
    async fn own_chain(&mut self, found: &Observation) -> Result<Option<Chain>, RestoreError> {
        let context = Arc::clone(&self.context);
        let mut reason = self.objection(found).await?;
        if reason.is_some() && !context.gate.is_deposed() {
            // This broker's image may only be late.
            context.gate.expire();
            catch_up(&context).await?;
            reason = self.objection(found).await?;
        }
        let image = context.host.image();
        if let Some(reason) = reason {
            self.depose(reason).await?;
            return Ok(None);
        }
        let chain = Chain::compare(image.tiering.claim, found.highest);
        if chain != Chain::Corrupt {
            self.corrupt_reads = 0;
            return Ok(Some(chain).filter(|chain| *chain != Chain::Foreign));
        }
        let name = found.positions.last().map(|last| last.name(self.cluster)).unwrap_or_default();
        self.corrupt_reads = self.corrupt_reads.saturating_add(1);
        if self.corrupt_reads >= CORRUPT_READS_MAX {
            close(&context, &format!("the claim {name} is corrupt or archived"));
        }
        Err(TierError::corrupt(&name, "it fails its checksum").into())
    }

    /// Closes the gate, and records that in the metadata, because the evidence may disappear.
    async fn depose(&mut self, reason: &str) -> Result<(), RestoreError> {
        let context = &*self.context;
        let image = context.host.image();
        self.inherited = claim_number(context);
        self.unchanged = None;
        // Close first: the commit may wait for the quorum or fail, and nothing may change the store meanwhile.
        close(context, reason);
        if !image.tiering.was_deposed {
            let nonce = image.tiering.claim.map(|claim| claim.nonce);
            commit(context, OwnershipChange::Depose { nonce }.into()).await?;
        }
        Ok(())
    }

    /// Returns the evidence that another cluster owns the objects.
    async fn objection(&self, found: &Observation) -> Result<Option<&'static str>, RestoreError> {
        let context = &*self.context;
        if context.gate.is_adopted() {
            return Ok(Some("another cluster has adopted this cluster's objects"));
        }
        let image = context.host.image();
        Ok(match Chain::compare(image.tiering.claim, found.highest) {
            Chain::Foreign => Some(FOREIGN_CLAIM),
            // A deposed cluster may have deleted topics since, so it continues only in a store that has its own claim.
            Chain::Unclaimed if image.tiering.was_deposed => Some(FOREIGN_EARLIER),
            Chain::Pending(own)
                if image.tiering.was_deposed && !claims::is_followed_by(found.highest, own) =>
            {
                Some(FOREIGN_EARLIER)
            }
            // Without claims, a copy that starts later must not stop a cluster that has passed this check.
            _ if found.highest.is_none() && context.gate.ownership() != Ownership::Owner => {
                predecessor::has_later_backup(context, self.cluster).await?.then_some(FOREIGN_BACKUP)
            }
            _ => None,
        })
    }

    /// The controller extends the chain at every check. Other brokers step in if it does not, for it may have no store.
    fn is_claim_due(&mut self, chain: Chain, found: &Observation) -> bool {
        let unchanged_for =
            self.unchanged_for(Activity::Claim(found.highest.map_or(0, |claim| claim.number)));
        matches!(chain, Chain::Pending(_))
            || self.context.host.is_controller()
            || unchanged_for >= self.context.options.claim_interval * 3 / 2
    }

    /// Whether the store has shown no activity for so long that no owner can be running.
    async fn has_watched(&mut self, found: &Observation) -> Result<bool, RestoreError> {
        let context = Arc::clone(&self.context);
        let (activity, duration) = match found.highest {
            Some(highest) => {
                // A copy may have been started with a shorter interval than its original.
                let interval_ms = context.host.image().tiering.claim.map_or(0, |claim| claim.interval_ms);
                (Activity::Claim(highest.number), context.options.claim_watch_for(interval_ms))
            }
            None => match predecessor::heartbeat(&context, self.cluster).await? {
                Some((content, timeout)) => (Activity::Heartbeat(content), timeout),
                None => (Activity::None, Duration::ZERO),
            },
        };
        #[cfg(feature = "planted-bugs")]
        if context.options.plant == Some(crate::options::TierPlant::ClaimWithoutWatch) {
            return Ok(true);
        }
        let now = context.clock.now();
        let keeps_changing = matches!(activity, Activity::Heartbeat(_))
            && now.since(*self.heartbeat_since.get_or_insert(now)) > 2 * duration;
        // This cluster's next claim would have a higher number, so another copy is adding these.
        let is_chain_foreign = matches!((&self.unchanged, &activity), (Some((Activity::Claim(before), _)), Activity::Claim(number))
            if before < number && number.saturating_add(1) < claim_number(&context));
        let has_watched = self.unchanged_for(activity) >= duration;
        if is_chain_foreign {
            self.depose(FOREIGN_CLAIM).await?;
            return Ok(false);
        }
        if keeps_changing && !has_watched {
            self.depose(FOREIGN_HEARTBEAT).await?;
        } else {
            context.gate.close(Ownership::Unproven);
        }
        Ok(has_watched)
    }

    fn unchanged_for(&mut self, activity: Activity) -> Duration {
        let now = self.context.clock.now();
        self.unchanged.take_if(|(known, _)| *known != activity);
        now.since(self.unchanged.get_or_insert((activity, now)).1)
    }

    /// Writes the claim that the store lacks, or else commits and writes the next one.
    async fn extend(&self, chain: Chain, found: &Observation) -> Result<(), RestoreError> {
        let context = &*self.context;
        // Deleting first makes room in a full store.
        for position in found.obsolete() {
            if let Err(error) = context.gate.ungated.delete(&position.name(self.cluster)).await {
                tracing::debug!("cannot delete an old claim: {error}");
                break;
            }
        }
        let previous = match chain {
            Chain::Pending(claim) => return Ok(context.gate.write_claim(self.cluster, claim).await?),
            Chain::Current(claim) => Some(claim),
            _ => None,
        };
        if let Some(claim @ Claim { anchor: Some(anchor), follows: Some(nonce), .. }) = previous
            && !found.positions.contains(&Position::anchor_at(anchor))
        {
            // The store has lost the anchor, by which older copies find the chain. Brokers compare its nonce only with the one
            // that its first renewal follows.
            context.gate.write_claim(self.cluster, Claim { number: anchor, nonce, ..claim }).await?;
        }
        let next = context.new_claim(previous, previous.map_or(0, |claim| claim.number).saturating_add(1));
        // Commit before writing: a stored claim that the metadata lacks looks foreign, and would depose this cluster.
        commit(context, OwnershipChange::Claim(next).into()).await?;
        // Another broker's proposal may have won. That broker writes its claim.
        if context.host.image().tiering.claim == Some(next) {
            context.gate.write_claim(self.cluster, next).await?;
        }
        Ok(())
    }
}
