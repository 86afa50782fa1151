//! Runs the redrive of a queue on letters in memory.

use super::*;
use crate::dead_letter::HEADER_PREFIX;
use cairn_record::Header;
use std::{
    ops::Range,
    pin::pin,
    task::{Context, Poll, Waker},
};

const NOW_MS: i64 = 14 * 24 * 3_600_000;

/// One partition of a dead-letter topic. A letter's value selects the result of its send, and every lookup of an original fails.
#[derive(Default)]
struct Memory {
    letters: Vec<Letter>,
    position: Option<Position>,
    sent: Vec<i64>,
}

impl Io for Memory {
    type Error = &'static str;

    fn needs_max_age(_: NeedsMaxAge) -> &'static str {
        "max age"
    }

    fn now_ms(&self) -> i64 {
        NOW_MS
    }

    async fn read(&mut self, _: u32, offset: i64) -> Result<Page<&'static str>, &'static str> {
        let next_offset = offset + 300;
        let mut letters = self.letters.clone();
        letters.retain(|letter| (offset..next_offset).contains(&letter.offset));
        Ok(Page { letters: Box::new(letters.into_iter().map(Ok)), next_offset })
    }

    async fn read_original(&mut self, _: &Origin, _: bool) -> Result<Original, &'static str> {
        Err("lookup")
    }

    async fn send(&mut self, records: Vec<Outgoing>, pass: &mut Pass<'_>) -> Result<(), &'static str> {
        let mut result = Ok(());
        for Outgoing { offset, content, .. } in records {
            match content.value.as_deref() {
                Some(b"offline") => result = Err("send"),
                Some(b"invalid") => pass.skip(offset, "invalid".into()),
                _ => {
                    self.sent.push(offset);
                    pass.confirm(offset);
                }
            }
        }
        result
    }

    async fn commit(&mut self, position: Position) -> Result<(), &'static str> {
        assert!(position.metadata.split(',').count() <= 200);
        self.position = Some(position);
        Ok(())
    }
}

impl Memory {
    /// An empty value makes a letter without a copy.
    fn new(values: &[&'static str], position: Option<Position>) -> Self {
        let letters = (0..).zip(values).map(|(offset, value)| Letter {
            timestamp_ms: NOW_MS,
            content: Content {
                value: (!value.is_empty()).then(|| Bytes::from(*value)),
                ..Content::default()
            },
            ..letter(offset, "q", "jobs")
        });
        Self { letters: letters.collect(), position, sent: Vec::new() }
    }

    fn run(&mut self, options: Options, log: Range<i64>) -> Result<Report, &'static str> {
        let redrive = redrive(options, true);
        let positions = Vec::from_iter(self.position.clone());
        let mut report = Report::default();
        let polled = pin!(redrive.run(self, &positions, Vec::from_iter([log]), &mut report))
            .poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(result) = polled else { panic!("the run waits") };
        assert!(result?, "the run is complete");
        Ok(report)
    }
}

fn redrive(options: Options, has_failures: bool) -> Redrive {
    let source = Source { topic: "jobs".into(), partition: 0, has_failures, is_restricted: false };
    Redrive { queue: "q".into(), options, sources: vec![source] }
}

/// A letter without a copy, written at time 1.
fn letter(offset: i64, group: &str, topic: &str) -> Letter {
    let added = [("group", group), ("topic", topic), ("partition", "0"), ("offset", "0")];
    let headers = added.map(|(name, value)| Header {
        key: format!("{HEADER_PREFIX}{name}").into(),
        value: Some(value.to_owned().into()),
    });
    Letter::new(offset, 1, None, None, headers.into_iter().collect())
}

fn origin(topic_id: Option<&str>) -> Origin {
    Origin { topic: "jobs".into(), topic_id: topic_id.map(Into::into), partition: 0, offset: 0 }
}

fn position(offset: i64, metadata: &str) -> Position {
    Position { partition: 0, offset, metadata: metadata.into() }
}

#[test]
fn position_keeps_the_letters_that_were_not_sent() {
    let mut memory = Memory::new(&["job"; 10], Some(position(5, "unsent:1,3")));
    memory.letters[5] = letter(5, "other", "jobs");
    memory.letters[6] = letter(6, "q", "payroll");
    let report = memory.run(Options::default(), 2..9).unwrap();
    assert_eq!(memory.sent, [3, 7, 8]);
    assert_eq!(memory.position, Some(position(9, "unsent:6")));
    assert_eq!(Vec::from_iter(report.skipped.iter().map(|skipped| skipped.offset)), [1, 6]);
}

#[test]
fn run_that_fails_midway_leaves_only_the_unconfirmed_letters_due() {
    let cases = [
        (["job", "offline", "job", "offline"], "send", Some(position(4, "unsent:1,3"))),
        (["job", "job", "", "job"], "lookup", Some(position(3, "unsent:2"))),
        (["offline"; 4], "send", None),
    ];
    for (values, error, expected) in cases {
        let mut memory = Memory::new(&values, None);
        let options = Options { discard_unsent: true, ..Options::default() };
        assert_eq!(memory.run(options, 0..4).err(), Some(error));
        assert_eq!(memory.position, expected);
    }
}

#[test]
fn full_list_blocks_the_partition_until_its_letters_are_discarded() {
    let values = [["job"; 250], ["invalid"; 250], ["job"; 250]].concat();
    let mut memory = Memory::new(&values, None);
    for redriven in [250, 0] {
        let report = memory.run(Options::default(), 0..750).unwrap();
        assert_eq!((report.redriven, report.skipped.len(), report.blocked), (redriven, 200, vec![0]));
        assert_eq!(memory.position.as_ref().unwrap().offset, 450);
    }
    memory.run(Options { discard_unsent: true, ..Options::default() }, 0..750).unwrap();
    assert_eq!(memory.sent, Vec::from_iter((0..250).chain(500..750)));
    assert_eq!(memory.position, Some(position(750, "")));
}

#[test]
fn old_letter_needs_a_position_or_an_age_limit() {
    let run = |max_age: Option<Duration>, stored: Option<Position>| {
        let mut memory = Memory::new(&["new", "old"], stored);
        memory.letters[1].timestamp_ms = 1;
        let error = memory.run(Options { max_age, ..Options::default() }, 0..2).err();
        (error, memory.sent)
    };
    assert_eq!(run(None, None), (Some("max age"), vec![]));
    assert_eq!(run(None, Some(position(0, ""))), (None, vec![0, 1]));
    assert_eq!(run(Some(Duration::ZERO), None), (None, vec![0]));
    assert_eq!(run(Some(Duration::ZERO), Some(position(2, "unsent:1"))), (None, vec![1]));
}

#[test]
fn topic_id_decides_whatever_the_clocks_say() {
    let origin = origin(Some("a"));
    assert_eq!([Some("a"), Some("b"), None].map(|id| is_topic_deleted(&origin, id)), [false, true, true]);
    assert!(!redrive(Options::default(), false).may_be_replaced(&origin, 2, &letter(0, "q", "jobs")));
}

#[test]
fn letter_without_a_topic_id_is_only_suspect() {
    let origin = origin(None);
    assert_eq!([Some("b"), None].map(|id| is_topic_deleted(&origin, id)), [false, true]);
    let is_suspect = |has_failures, record_ms| {
        redrive(Options::default(), has_failures).may_be_replaced(&origin, record_ms, &letter(0, "q", "jobs"))
    };
    assert!(!is_suspect(true, 1) && is_suspect(true, 2) && is_suspect(false, 1));
}
