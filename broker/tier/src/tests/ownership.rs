//! The gate and the chain of claims on one broker. The simulator covers copies, restarts and a faulty store.

use super::fixture::{Node, ready};
use crate::{Host, Ownership, TierError, gate::claims};
use cairn_objects::Store;
use futures_util::FutureExt;

pub(super) fn owner() -> Node {
    let mut node = Node::start(&[("local.retention.ms", "30000")]);
    node.run_until(|node| claim_names(node).len() > 1);
    node
}

pub(super) fn claim_names(node: &Node) -> Vec<String> {
    node.store
        .memory
        .objects()
        .into_keys()
        .filter(|name| name.contains("/claims/") || name.contains("/renewals/"))
        .collect()
}

#[test]
fn object_is_never_replaced_but_its_upload_can_be_repeated() {
    let node = owner();
    let put = |content: &'static str| {
        node.tier.context().put_verified("name", vec![content.into()]).now_or_never().unwrap()
    };
    put("first").unwrap();
    put("first").unwrap();
    for other in ["other", "firs", "first and more"] {
        assert!(matches!(put(other), Err(TierError::NameTaken(_))));
    }
    assert_eq!(ready(node.store.get("name")), "first");
}

#[test]
fn foreign_claim_stops_every_change_and_local_deletion() {
    let mut node = owner();
    node.upload(10);
    let foreign = claims::name(node.world.image().cluster.unwrap(), 1 << 40);
    ready(node.store.put(&foreign, vec![]));
    node.run(2);
    let before = node.store.memory.objects();
    node.produce(10);
    node.run(90);
    assert!(matches!(node.tier.status().ownership, Ownership::NotOwner(_)));
    assert!(node.tier.context().store.delete(&foreign).now_or_never().unwrap().is_err());
    assert!(node.store.memory.objects() == before && node.local_start() == 0);
    ready(node.store.delete(&foreign));
    node.upload(0);
}

#[test]
fn deposed_cluster_does_not_take_a_store_without_its_claim() {
    let mut node = owner();
    ready(node.store.put(&claims::name(node.world.image().cluster.unwrap(), 1 << 40), vec![]));
    node.run(5);
    claim_names(&node).iter().for_each(|name| ready(node.store.delete(name)));
    node.run(60);
    assert!(matches!(node.tier.status().ownership, Ownership::NotOwner(_)) && claim_names(&node).is_empty());
}

#[test]
fn source_that_an_earlier_release_adopted_is_fenced() {
    let source = cairn_base::ids::ClusterId(cairn_metadata::testing::uuid(50));
    let marker = cairn_base::ids::StoreId(source.0);
    let name = crate::format::marker_name(source, marker);
    let node = Node::start(&[]);
    ready(node.store.put(&name, vec![crate::format::marker_content(marker).into()]));
    std::sync::Arc::make_mut(&mut node.world.cluster.lock().state.tiering).adopted.insert(source);
    ready(crate::restore::fence_adopted(node.tier.context()));
    assert_eq!(crate::gate::parse_fence(&ready(node.store.get(&name))), node.world.image().cluster);
}

#[test]
fn owner_continues_in_an_older_copy_of_its_store_and_keeps_few_claims() {
    let mut node = owner();
    let old = node.store.memory.objects();
    node.run(30);
    assert_eq!(claim_names(&node).len(), 4, "three renewals and their anchor");
    claim_names(&node).iter().for_each(|name| ready(node.store.delete(name)));
    old.into_iter().for_each(|(name, bytes)| ready(node.store.put(&name, vec![bytes])));
    node.upload(10);
    assert_eq!(node.tier.status().ownership, Ownership::Owner);
}

#[test]
fn fence_replaces_a_marker_in_a_store_that_forbids_overwriting() {
    let node = owner();
    ready(node.store.put("marker", vec!["id".into()]));
    *node.store.forbids_overwriting.lock() = true;
    ready(node.tier.context().put_marker("marker", "fence"));
    assert_eq!(ready(node.store.get("marker")), "fence");
}

#[test]
fn marker_stays_in_a_store_that_denies_all_writes() {
    let node = owner();
    ready(node.store.put("marker", vec!["id".into()]));
    *node.store.forbids_overwriting.lock() = true;
    *node.store.forbids_creating.lock() = true;
    let fenced = futures_util::FutureExt::now_or_never(node.tier.context().put_marker("marker", "fence"));
    assert!(fenced.unwrap().is_err());
    assert_eq!(ready(node.store.get("marker")), "id");
}
