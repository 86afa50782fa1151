//! Buckets with versions, retention locks, lifecycle rules and policies that require conditional writes.

use super::{
    NO_LOCAL,
    fixture::{Node, ready},
    ownership::{claim_names, owner},
};
use crate::{
    Host, MarkerState, Ownership,
    format::marker_name,
    gate::claims::{self, Chain},
    restore::{AdoptOptions, Inspection, VerifyOptions},
};
use cairn_base::ids::{ClusterId, Offset};
use cairn_metadata::{Claim, testing::uuid};
use cairn_objects::Store;
use futures_util::FutureExt;
use std::sync::Arc;

const CLAIMS_PER_ANCHOR: u32 = 20;

impl Node {
    fn cluster_id(&self) -> ClusterId {
        self.world.image().cluster.unwrap()
    }

    fn marker(&self) -> String {
        marker_name(self.cluster_id(), self.world.image().tiering.store.unwrap())
    }

    fn lock_store(&self) {
        *self.store.forbids_overwriting.lock() = true;
        *self.store.forbids_deleting.lock() = true;
    }

    fn archive(&self, suffix: &str) {
        self.store.archived.lock().extend(self.stored().into_iter().filter(|name| name.ends_with(suffix)));
    }

    fn next_claim(&mut self) -> Claim {
        let before = self.world.image().tiering.claim;
        self.run_until(|node| node.world.image().tiering.claim != before);
        self.world.image().tiering.claim.unwrap()
    }

    /// What a copy of the cluster with this claim finds.
    fn chain_of_copy(&self, claim: Claim) -> Chain {
        let found = ready(self.tier.context().gate.read_claims(self.cluster_id(), Some(claim)));
        Chain::compare(Some(claim), found.highest)
    }

    fn try_adopt(&self, force: bool) -> Result<bool, String> {
        let result =
            self.tier.adopt(AdoptOptions { force, ..AdoptOptions::default() }, &|_| {}).now_or_never();
        result.unwrap().map(|adopted| adopted.applied).map_err(|error| error.to_string())
    }
}

fn with_frequent_anchors() -> Node {
    Node::with_options(&[], |options| options.claims_per_anchor = CLAIMS_PER_ANCHOR.into())
}

/// The fixture's store cannot start a listing after a name, which is the worst case.
#[test]
fn listings_stay_short_with_delete_markers_and_under_a_lock() {
    for is_locked in [false, true] {
        let mut node = with_frequent_anchors();
        node.next_claim();
        if is_locked {
            node.lock_store();
        }
        node.store.listings.lock().clear();
        node.run(8 * CLAIMS_PER_ANCHOR);
        assert!(!node.store.listings.lock().iter().any(|(prefix, _)| prefix.contains("metadata")));
        node.restart(|_| {});
        node.run(10);
        node.upload(4);
        let longest = node.store.listings.lock().iter().map(|(_, entries)| *entries).max();
        assert!(longest <= Some(CLAIMS_PER_ANCHOR as usize), "{longest:?}");
        assert!(is_locked || claim_names(&node).len() <= 5, "{:?}", claim_names(&node));
    }
}

#[test]
fn copy_of_any_age_finds_a_foreign_claim() {
    let mut node = with_frequent_anchors();
    // A claim that was written at level 4 has no anchor.
    let last = node.next_claim();
    let before_upgrade = Claim { number: last.number + 1, follows: Some(last.nonce), anchor: None, ..last };
    node.apply(cairn_metadata::OwnershipChange::Claim(before_upgrade).into());
    ready(node.tier.context().gate.write_claim(node.cluster_id(), before_upgrade));
    let mut copies = vec![before_upgrade];
    for _ in 0..3 * CLAIMS_PER_ANCHOR {
        let own = node.next_claim();
        assert_eq!(node.chain_of_copy(own), Chain::Current(own));
        assert!(copies.iter().all(|copy| node.chain_of_copy(*copy) == Chain::Foreign), "{own:?}");
        copies.push(own);
        // The release of level 4 lists only this prefix.
        let anchors = ready(node.store.list(&claims::prefix(node.cluster_id())));
        assert!(
            anchors.iter().any(|anchor| anchor.name > claims::name(node.cluster_id(), before_upgrade.number))
        );
    }
}

#[test]
fn owner_replaces_a_lost_anchor() {
    let mut node = owner();
    let anchor = claims::name(node.cluster_id(), 1);
    ready(node.store.delete(&anchor));
    node.run_until(|node| claim_names(node).contains(&anchor));
    node.upload(4);
}

#[test]
fn adoption_replaces_an_expired_or_archived_marker() {
    let mut node = owner();
    for is_archived in [false, true] {
        if is_archived {
            node.store.archived.lock().insert(node.marker());
        } else {
            ready(node.store.delete(&node.marker()));
        }
        node.run_until(|node| node.tier.status().marker == MarkerState::Mismatch);
        assert_eq!(node.try_adopt(false), Ok(true));
        node.upload(4);
    }
}

#[test]
fn empty_store_gets_no_marker_even_by_force() {
    let node = owner();
    node.store.memory.objects().keys().for_each(|name| ready(node.store.delete(name)));
    assert!(node.try_adopt(true).is_err() && node.store.memory.objects().is_empty());
}

#[test]
fn marker_that_may_have_been_a_fence_needs_force() {
    let node = owner();
    let heartbeat =
        serde_json::json!({ "written_ms": 0, "interval_ms": 1, "ancestors": [node.cluster_id()] });
    ready(node.store.put(&format!("{}/metadata/heartbeat", uuid(50)), vec![heartbeat.to_string().into()]));
    ready(node.store.delete(&node.marker()));
    assert!(node.try_adopt(false).unwrap_err().contains("was restored from this one"));
    assert_eq!(node.try_adopt(true), Ok(true));
}

#[test]
fn copy_that_replaces_the_marker_does_not_become_the_owner() {
    let mut node = owner();
    ready(node.store.put(&claims::name(node.cluster_id(), 1 << 40), vec![]));
    ready(node.store.delete(&node.marker()));
    assert!(node.try_adopt(false).unwrap_err().contains("--force"));
    assert!(node.try_adopt(true).unwrap_err().contains("nothing was adopted"));
    node.run_until(|node| matches!(node.tier.status().ownership, Ownership::NotOwner(_)));
}

#[test]
fn new_cluster_works_where_every_write_must_be_conditional() {
    let mut node = Node::start(&[]);
    node.store.memory.objects().keys().for_each(|name| ready(node.store.delete(name)));
    node.world.cluster.lock().state.tiering = Arc::default();
    *node.store.forbids_overwriting.lock() = true;
    node.restart(|_| {});
    node.run(10);
    node.upload(4);
    let heartbeat = |node: &Node| ready(node.store.get(&format!("{}/metadata/heartbeat", node.cluster_id())));
    let first = heartbeat(&node);
    let errors = node.tier.health().snapshot().totals.errors;
    node.run_until(|node| heartbeat(node) != first);
    assert_eq!(node.tier.health().snapshot().totals.errors, errors);
}

#[test]
fn adoption_finds_a_running_source_whose_heartbeat_is_locked() {
    let mut node = Node::start(&[]);
    let source = ClusterId(uuid(50));
    Arc::make_mut(&mut node.world.cluster.lock().state.tiering).borrowed.insert(source);
    let heartbeat = r#"{"written_ms": 0, "interval_ms": 1000, "ancestors": [], "claim": 1}"#;
    ready(node.store.put(&format!("{source}/metadata/heartbeat"), vec![heartbeat.into()]));
    let tier = node.tier.clone();
    let mut adoption = tier.adopt(AdoptOptions::default(), &|_| {});
    let result = (100..120).find_map(|number| {
        let claim = Claim { number, nonce: number, follows: None, interval_ms: 1000, anchor: Some(100) };
        ready(tier.context().gate.write_claim(source, claim));
        node.run(1);
        (&mut adoption).now_or_never()
    });
    assert!(result.unwrap().unwrap_err().to_string().contains("still running"));
}

#[test]
fn archived_records_are_uploaded_again_before_their_local_copy_is_deleted() {
    for suffix in [".log", ".index", ""] {
        let mut node = owner();
        node.upload(10);
        node.archive(suffix);
        node.run_until(|node| node.local_start() > 0);
        node.run_until(|node| node.local_start() == 10);
        assert_eq!(node.committed().1, Vec::from_iter(0..10));
    }
}

#[test]
fn archived_records_are_reported_until_they_are_restored() {
    let mut node = Node::start(&[NO_LOCAL]);
    node.upload(10);
    node.run_until(|node| node.local_start() == 10);
    node.archive(".log");
    // A follower discards its log by this inspection.
    let id = node.pointer().unwrap().manifest.unwrap();
    let found = ready(Inspection::of(node.tier.context(), node.partition, id, Offset(0)..Offset(10)));
    assert_eq!(found.lost_offsets().all().count(), 10);

    let options = VerifyOptions { quick: true, ..VerifyOptions::default() };
    let error = node.tier.verify(options, &|_| {}).now_or_never().unwrap().unwrap_err();
    assert!(error.to_string().contains("is archived"), "{error}");
    let lost = |node: &Node| node.tier.lost_offsets_of(&node.world.image(), node.partition).count();
    node.run(30);
    assert_eq!(lost(&node), 10);
    node.store.archived.lock().clear();
    node.run_until(|node| lost(node) == 0);
}
