//! Tests of the audit on evidence directories and lists of records, without a broker.

#![expect(clippy::disallowed_methods, reason = "evidence is not broker data")]

use super::{
    Kind::{self, *},
    PartitionReport, Policy, Proof, Quorum, VerifyOptions,
    compare::Comparer,
    prove::find_leaf,
    trees::{self, Evidence},
};
use crate::{
    Checkpoint, EntryEncoder, Hash, Origin, SignedCheckpoint, SigningKey, leaf_hash, root_of,
    tiles::write_tiles,
};
use cairn_client::ConsumedRecord;
use proptest::prelude::*;
use std::{fs, ops::Range, path::PathBuf};

fn record(offset: i64, value: char) -> ConsumedRecord {
    let mut record = ConsumedRecord::new("t", 0, offset);
    record.timestamp_ms = 1;
    record.value = Some(value.to_string().into());
    record
}

/// In a log, `.` is an offset without a record, `-` is a removed one, and a letter is a record's value.
fn records(first: i64, log: &str) -> Vec<ConsumedRecord> {
    (first..)
        .zip(log.chars())
        .filter(|(_, c)| c.is_alphabetic())
        .map(|(offset, c)| record(offset, c))
        .collect()
}

struct Fixture {
    root: tempfile::TempDir,
    key: SigningKey,
    options: VerifyOptions,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let key = SigningKey::generate("k").unwrap();
        let options = VerifyOptions {
            topic: "t".into(),
            dir: root.path().join("evidence"),
            key: key.public_key().clone(),
            quorum: Quorum::default(),
            since: None,
            save: None,
            policy: Policy {
                compacted: false,
                accept_loss_until_ms: None,
                forbid_removal: false,
                ranges_max: 100,
            },
        };
        fs::create_dir(&options.dir).unwrap();
        Self { root, key, options }
    }

    fn path(&self, tree: &str) -> PathBuf {
        self.options.dir.join(tree)
    }

    /// Writes the tree `TOPIC/PARTITION/TREE`.
    fn seal(&self, tree: &str, log: &str) -> SignedCheckpoint {
        let origin = format!("k/{tree}").parse::<Origin>().unwrap();
        let mut encoder = EntryEncoder::default();
        let leaf = |(offset, c)| match c {
            '.' => leaf_hash(encoder.no_record(offset)),
            '-' => leaf_hash(encoder.removed(offset)),
            _ => leaf_hash(encoder.record(&record(offset, c))),
        };
        let leaves: Vec<Hash> = (origin.tree.first_offset..).zip(log.chars()).map(leaf).collect();
        fs::create_dir_all(self.path(tree)).unwrap();
        write_tiles(&self.path(tree), &leaves);
        let signed = Checkpoint { origin, size: leaves.len() as u64, root: root_of(&leaves) }.sign(&self.key);
        fs::write(self.path(tree).join("checkpoint"), signed.to_string()).unwrap();
        signed
    }

    fn load(&self) -> Evidence {
        trees::load(&self.options).unwrap().remove(&0).unwrap()
    }

    fn compare(
        &self,
        log: Range<i64>,
        records: Vec<ConsumedRecord>,
        compacted_from: Option<i64>,
    ) -> PartitionReport {
        let Evidence { trees, mut tally } = self.load();
        let reports = trees.iter().map(|tree| tree.report.clone()).collect();
        Comparer::new(trees.into())
            .compare(log.clone(), records.into_iter().map(Ok), compacted_from, &mut tally)
            .unwrap();
        tally.into_report(0, &log, log.end, reports)
    }

    #[track_caller]
    fn expect_problem(&self, text: &str) {
        let report = self.compare(0..0, Vec::new(), None);
        assert!(!report.passed && report.problems.iter().any(|problem| problem.contains(text)), "{report:?}");
    }

    fn passes(&self) -> bool {
        self.compare(0..0, Vec::new(), None).passed
    }

    fn prove(&self, offset: i64, value: char) -> Proof {
        let (_, proof) = find_leaf(&self.options.dir, "t", 0, offset).unwrap().unwrap();
        Proof { entry: EntryEncoder::default().record(&record(offset, value)).to_vec().into(), ..proof }
    }
}

fn findings(report: &PartitionReport) -> Vec<(Kind, Range<i64>)> {
    report.findings.iter().map(|finding| (finding.kind, finding.from..finding.to)).collect()
}

#[test]
fn each_difference_is_named_with_its_offsets() {
    let mut fixture = Fixture::new();
    fixture.seal("t/0/1-0-10", "ab.cd-e.-fg");
    let intact = fixture.compare(10..21, records(10, "ab.cd-e.-fg"), None);
    assert_eq!((intact.passed, intact.records), (true, 7));
    assert_eq!(findings(&intact), [(NeverSealed, 15..16), (NeverSealed, 18..19)]);

    let report = fixture.compare(9..21, records(9, "zbax.dye.-f."), Some(0));
    let expected =
        [(Uncovered, 9..10), (Changed, 10..12), (Inserted, 12..13), (Missing, 13..14), (Inserted, 15..16)];
    assert_eq!(findings(&report), [&expected[..], &[(NeverSealed, 18..19), (Missing, 20..21)]].concat());

    fixture.options.policy.compacted = true;
    let report = fixture.compare(10..15, records(10, ".b..d"), Some(12));
    assert_eq!((report.passed, findings(&report)), (false, vec![(Missing, 10..11), (Compacted, 13..14)]));
}

#[test]
fn records_that_only_a_lagging_replica_has_are_undecided_and_hide_no_proven_difference() {
    let mut fixture = Fixture::new();
    fixture.seal("t/0/1-0-2", "a--.b");
    let result = |fixture: &Fixture, log| {
        let report = fixture.compare(0..7, records(0, log), None);
        (report.passed, report.undecided)
    };
    assert_eq!(result(&fixture, "--a--.b"), (true, false));
    for lagging in ["xya--.b", "--axy.b", "-ya-y.b"] {
        assert_eq!(result(&fixture, lagging), (false, true), "{lagging}");
    }
    for tampered in ["xyaxy.c", "xyaxyzb", "xy.xy.b"] {
        assert_eq!(result(&fixture, tampered), (false, false), "{tampered}");
    }
    fixture.options.policy.forbid_removal = true;
    assert_eq!(result(&fixture, "--axy.b"), (false, false));
    fixture.options.policy.forbid_removal = false;
    fixture.seal("t/0/2-1-6", "b");
    fixture.options.policy.accept_loss_until_ms = Some(2);
    fs::remove_dir_all(fixture.path("t/0/1-0-2")).unwrap();
    fixture.seal("t/0/1-0-2", "a");
    assert_eq!(result(&fixture, "--a...b"), (true, false));
    assert_eq!(result(&fixture, "--axy.b"), (false, false), "the first tree's checkpoint is an old copy");
    fs::remove_dir_all(fixture.path("t/0/1-0-2")).unwrap();
    assert_eq!(result(&fixture, "--a--.b"), (false, false), "the first tree was deleted");
}

#[test]
fn repeated_and_descending_offsets_fail() {
    let fixture = Fixture::new();
    fixture.seal("t/0/1-0-0", "abc");
    let log = [(0, 'a'), (0, 'a'), (2, 'c'), (1, 'b')].map(|(offset, value)| record(offset, value));
    let report = fixture.compare(0..3, log.to_vec(), None);
    assert_eq!(findings(&report), [(Repeated, 0..2), (Missing, 1..2)]);
}

#[test]
fn report_is_bounded_and_harmless_findings_hide_no_failure() {
    let mut fixture = Fixture::new();
    fixture.options.policy = Policy { compacted: true, ranges_max: 2, ..fixture.options.policy };
    fixture.seal("t/0/1-0-0", &"a".repeat(1001));
    let report = fixture.compare(0..1001, records(0, &(".a".repeat(500) + "b")), Some(0));
    assert_eq!(findings(&report), [(Compacted, 0..1), (Compacted, 2..3), (Changed, 1000..1001)]);
    assert_eq!((report.passed, report.totals[&Compacted]), (false, 500));
}

#[test]
fn edited_or_missing_tile_fails_and_later_tiles_are_still_compared() {
    let fixture = Fixture::new();
    fixture.seal("t/0/1-0-0", &"a".repeat(800));
    let mut log = records(0, &"a".repeat(800));
    log[0] = record(0, 'x');
    log[700] = record(700, 'x');
    let tiles = fixture.path("t/0/1-0-0/tile/0");
    let mut tile = fs::read(tiles.join("000")).unwrap();
    tile[..32].copy_from_slice(&leaf_hash(EntryEncoder::default().record(&log[0])));
    fs::write(tiles.join("000"), tile).unwrap();
    fs::remove_file(tiles.join("001")).unwrap();
    let report = fixture.compare(0..800, log.clone(), None);
    assert_eq!(
        (report.problems.len(), findings(&report)),
        (2, vec![(Unchecked, 0..512), (Changed, 700..701)])
    );
    fs::remove_dir_all(tiles.join("003.p")).unwrap();
    assert_eq!(findings(&fixture.compare(0..800, log, None)), [(Unchecked, 0..800)]);
}

#[test]
fn tree_under_another_name_or_key_is_rejected() {
    for other in ["u/0/1-0-0", "t/1/1-0-0", "t/0/1-0-7", "t/0/1-1-0"] {
        let fixture = Fixture::new();
        fixture.seal(other, "a");
        fs::create_dir_all(fixture.path("t/0")).unwrap();
        fs::rename(fixture.path(other), fixture.path("t/0/1-0-0")).unwrap();
        fixture.expect_problem(&format!("belongs to k/{other}"));
        assert!(find_leaf(&fixture.options.dir, "t", 0, 0).is_err());
    }
    let mut fixture = Fixture::new();
    fixture.key = SigningKey::generate("k").unwrap();
    fixture.seal("t/0/1-0-0", "a");
    fixture.expect_problem("not signed");
    fs::remove_file(fixture.path("t/0/1-0-0/checkpoint")).unwrap();
    fixture.expect_problem("missing");
}

#[test]
fn accepted_loss_covers_only_replaced_offsets_and_needs_every_tree() {
    let mut fixture = Fixture::new();
    fixture.seal("t/0/1-0-0", "abcd");
    fixture.seal("t/0/2-1-2", "xyz");
    let report = fixture.compare(0..5, records(0, "abxyz"), None);
    assert_eq!((report.passed, findings(&report)), (false, vec![(NewTree, 2..3), (Lost, 2..4)]));
    fixture.seal("t/0/1-0-0", "ab");
    assert!(!fixture.passes(), "an old checkpoint hides the loss");
    fixture.options.policy.accept_loss_until_ms = Some(1);
    fixture.expect_problem("k/t/0/2-1-2 after the accepted time");
    fixture.options.policy.accept_loss_until_ms = Some(2);
    fixture.options.policy.forbid_removal = true;
    assert!(fixture.passes(), "the new tree replaces no offset");
    fixture.seal("t/0/1-0-0", "abcd");
    assert!(!fixture.passes());
    fixture.options.policy.forbid_removal = false;
    assert!(fixture.compare(0..5, records(0, "abxyz"), None).passed);
    assert!(!fixture.compare(0..5, records(0, "aqxyz"), None).passed);
    fs::remove_dir_all(fixture.path("t/0/1-0-0")).unwrap();
    fixture.expect_problem("generation 0");
}

#[test]
fn saved_checkpoints_reveal_an_old_copy_a_rewrite_and_a_deleted_tree() {
    let mut fixture = Fixture::new();
    let saved = fixture.root.path().join("saved/here");
    fixture.options.since = Some(saved.clone());
    assert!(trees::load(&fixture.options).is_err(), "nothing is saved yet");
    fixture.options.since = None;
    fixture.options.save = Some(saved.clone());
    for log in ["ab", "abc"] {
        fixture.seal("t/0/1-0-0", log);
        assert!(fixture.passes());
        trees::save(&saved, &fixture.load().trees).unwrap();
    }
    fixture.seal("t/0/1-0-0", "ab");
    fixture.expect_problem("has 2 leaves, but the saved checkpoint has 3");
    fixture.options.since = Some(saved);
    fixture.options.save = None;
    fixture.seal("t/0/1-0-0", "abxd");
    fixture.expect_problem("differ from the saved checkpoint");
    fs::remove_dir_all(fixture.path("t/0")).unwrap();
    fixture.expect_problem("lacks the tree k/t/0/1-0-0");
    fixture.options.save = Some(fixture.path("t/.."));
    assert!(trees::load(&fixture.options).is_err(), "saving would overwrite the sealer's checkpoints");
}

#[test]
fn quorum_needs_distinct_witnesses_and_a_consistent_checkpoint() {
    let mut fixture = Fixture::new();
    let signed = fixture.seal("t/0/1-0-0", "ab").to_string();
    let text = &signed[..=signed.find("\n\n").unwrap()];
    let [(one, first), (two, second)] =
        ["v", "w"].map(|name| SigningKey::generate(name).unwrap().cosign(text, 5));
    assert!(Quorum::new(vec![one.clone(), one.clone()], None).is_err());
    assert!([0, 2].iter().all(|count| Quorum::new(vec![one.clone()], Some(*count)).is_err()));
    fixture.options.quorum = Quorum::new(vec![one, two], None).unwrap();
    let file = fixture.path("t/0/1-0-0/cosigned");
    let VerifyOptions { key, quorum, .. } = &fixture.options;
    fixture.seal("t/0/1-0-0", "abc");
    fixture.expect_problem("missing");
    fs::write(&file, format!("{signed}{first}{first}")).unwrap();
    fixture.expect_problem("1 of 2 required");
    fs::write(&file, format!("{signed}{first}{second}")).unwrap();
    assert!(fixture.passes() && fixture.load().trees[0].report.cosigned_to == Some(2));
    assert_eq!(fixture.prove(1, 'b').check(key, quorum).unwrap().cosignatures.len(), 2);
    assert!(fixture.prove(2, 'c').check(key, quorum).is_err());
    fixture.seal("t/0/1-0-0", "axcd");
    fixture.expect_problem("differ from the cosigned checkpoint");
}

#[test]
fn proof_holds_only_for_its_record_and_position() {
    for size in [1, 2, 3, 7, 256, 257, 600] {
        let fixture = Fixture::new();
        fixture.seal("t/0/1-0-5", &"a".repeat(size));
        let check = |proof: &Proof| proof.check(&fixture.options.key, &Quorum::default());
        for offset in [0, size / 2, size - 1].map(|index| 5 + i64::try_from(index).unwrap()) {
            let proof = fixture.prove(offset, 'a');
            let crlf = format!("\u{feff}{}", proof.to_string().replace('\n', "\r\n"));
            assert_eq!(check(&Proof::parse(crlf.as_bytes()).unwrap()).unwrap().record.offset, offset);
            for end in ["", "\n\n", " \r\n"] {
                let pasted = proof.to_string().trim_end().to_owned() + end;
                assert_eq!(Proof::parse(pasted.as_bytes()).unwrap(), proof);
            }
            assert!(check(&fixture.prove(offset, 'b')).is_err());
            assert!(check(&Proof { index: proof.index + 1, ..proof.clone() }).is_err());
            let longer = Proof { path: [&proof.path[..], &[[0; 32]; 64]].concat(), ..proof };
            assert!(check(&longer).is_err() && Proof::parse(longer.to_string().as_bytes()).is_err());
        }
    }
    assert!(Proof::parse(&vec![0; Proof::MAX_BYTES + 1]).unwrap_err().to_string().contains("256 MiB"));
}

#[test]
fn changed_proof_is_rejected() {
    let fixture = Fixture::new();
    fixture.seal("t/0/1-0-5", "abcde");
    let proof = fixture.prove(7, 'c').to_string().into_bytes();
    proptest!(|(at in 0..proof.len(), removed in 0..4_usize, added in prop::collection::vec(10..127_u8, 0..4))| {
        let changed = [&proof[..at], &added, &proof[(at + removed).min(proof.len())..]].concat();
        let checked = Proof::parse(&changed).and_then(|read| read.check(&fixture.options.key, &Quorum::default()));
        let is_same = changed.trim_ascii_end().iter().filter(|byte| **byte != b'\r').eq(proof.trim_ascii_end());
        prop_assert!(checked.is_err() || is_same);
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn exactly_the_differing_offsets_fail(pairs in prop::collection::vec(("[ab.-]", "[ab.]"), 0..40)) {
        let fixture = Fixture::new();
        let (sealed, log): (String, String) = pairs.iter().cloned().unzip();
        fixture.seal("t/0/1-0-0", &sealed);
        let report = fixture.compare(0..i64::try_from(pairs.len()).unwrap(), records(0, &log), None);
        let failed = report.findings.iter().filter(|finding| finding.fails).flat_map(|finding| finding.from..finding.to);
        let differing = (0..).zip(&pairs).filter(|(_, (sealed, read))| sealed.replace('-', ".") != *read);
        prop_assert_eq!(Vec::from_iter(failed), Vec::from_iter(differing.map(|(offset, _)| offset)));
    }
}
