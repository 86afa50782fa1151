//! A store that loses or corrupts objects.

use super::{
    COMPACT, NO_LOCAL,
    fixture::{Node, SECOND, ready},
};
use crate::{
    Host,
    format::{Entry, Kind},
    restore::VerifyOptions,
};
use bytes::Bytes;
use cairn_base::ids::BrokerId;
use cairn_objects::Store;
use std::ops::Range;

impl Node {
    fn entries(&self) -> Vec<Entry> {
        let context = self.tier.context();
        let manifest = ready(context.manifest(self.partition, self.pointer().unwrap().manifest.unwrap()));
        ready(context.objects(&manifest))
    }

    /// Deletes the objects whose names end in one of `suffixes`, and returns them.
    fn lose(&self, suffixes: &[&str]) -> Vec<(String, Bytes)> {
        let objects = self.store.memory.objects().into_iter();
        let lost: Vec<_> =
            objects.filter(|(name, _)| suffixes.iter().any(|suffix| name.ends_with(suffix))).collect();
        assert!(!lost.is_empty());
        lost.iter().for_each(|(name, _)| ready(self.store.memory.delete(name)));
        lost
    }

    fn name_at(&self, kind: Kind, position: usize) -> String {
        kind.name(self.partition, self.entries()[position].id)
    }

    fn lost(&self) -> Vec<Range<i64>> {
        let lost = self.tier.lost_offsets(&self.world.image()).remove(&self.partition).unwrap_or_default();
        lost.ranges().map(|range| range.start.get()..range.end.get()).collect()
    }

    fn damaged_count(&self) -> usize {
        ready(self.tier.verify(VerifyOptions::default(), &|_| {})).damaged.len()
    }

    /// Starts a new leader epoch, in which the leader has no manifest in memory.
    fn elect_again(&mut self) {
        let mut cluster = self.world.cluster.lock();
        cluster.fence(1);
        cluster.unfence(1);
        assert_eq!(cluster.state.partition(self.partition).unwrap().leader, Some(BrokerId(1)));
        drop(cluster);
        self.run(3);
    }
}

#[test]
fn lost_object_is_uploaded_again_before_its_segment_is_deleted() {
    for kind in [Kind::Log, Kind::Index] {
        let mut node = Node::start(&[]);
        node.upload(30);
        // The first is listed in a page, and the second in the manifest.
        node.lose(&[&node.name_at(kind, 1), &node.name_at(kind, 7)]);
        node.alter(&[NO_LOCAL]);
        node.run_until(|node| node.local_start() == 30 && node.lost().is_empty());
        assert_eq!(node.committed().1, Vec::from_iter(0..30));
        node.run_until(Node::has_no_garbage);
    }
}

#[test]
fn corrupt_object_that_verify_finds_is_kept_locally_and_replaced() {
    let mut node = Node::start(&[]);
    node.upload(12);
    let name = node.name_at(Kind::Log, 1);
    let size = node.store.memory.objects()[&name].len();
    ready(node.store.memory.put(&name, vec![vec![0; size].into()]));
    assert_eq!(node.damaged_count(), 1);
    node.alter(&[NO_LOCAL]);
    node.run_until(|node| node.local_start() == 12 && node.lost().is_empty());
    assert_eq!(node.committed().1, Vec::from_iter(0..12));
}

#[test]
fn background_check_repairs_lost_manifests_pages_and_backups() {
    let lists: &[&str] = &[".manifest", ".page", ".spare"];
    for (settings, suffixes) in
        [(&[][..], lists), (&[], &[".spare"]), (&[], &[".page", ".log"]), (&[COMPACT], &[".log"])]
    {
        for has_manifest_in_memory in [true, false] {
            let mut node = Node::with_options(settings, |options| options.check_interval = 40 * SECOND);
            node.upload(30);
            if !has_manifest_in_memory {
                node.elect_again();
            }
            node.lose(suffixes);
            node.run(80);
            assert_eq!((node.damaged_count(), node.lost()), (0, vec![]), "{suffixes:?}");
            assert_eq!(node.committed().1.pop(), Some(29));
        }
    }
}

#[test]
fn loss_without_a_local_copy_is_reported_until_the_object_is_back() {
    let mut node = Node::start(&[("local.retention.bytes", "60000")]);
    node.upload(12);
    node.run_until(|node| node.local_start() == 6);
    let lost = node.lose(&[&node.name_at(Kind::Log, 1)]);
    assert_eq!(node.damaged_count(), 1);

    // The object had offsets 4 to 7, and the disk still has the last two.
    node.run_until(|node| node.lost() == vec![Range { start: 4, end: 6 }]);
    node.upload(12);
    node.run_until(|node| node.local_start() > 8);
    node.run(100);
    assert_eq!(node.world.image().tiering.lost_offsets(node.partition).count(), 2);

    lost.into_iter().for_each(|(name, bytes)| ready(node.store.memory.put(&name, vec![bytes])));
    node.run_until(|node| node.lost().is_empty());
    assert_eq!(node.damaged_count(), 0);
}

#[test]
fn store_that_returns_as_an_older_copy_is_checked() {
    let mut node = Node::start(&[NO_LOCAL]);
    node.upload(6);
    let copy = node.store.memory.objects();
    node.upload(6);
    node.run_until(|node| node.local_start() == 12);
    node.lose(&[""]);
    node.run(5);
    copy.into_iter().for_each(|(name, bytes)| ready(node.store.memory.put(&name, vec![bytes])));
    node.run_until(|node| node.lost() == vec![Range { start: 6, end: 12 }]);
}
