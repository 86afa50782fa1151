//! Checks that a produce response follows its sync. The write of the request's bytes to a journal file must finish,
//! then a sync of that file must start and finish, and only then may the `write` of the response start.
//!
//! Requests are identified by their id, which the record also contains as a [`marker`].

use super::{Call, http2};
use cairn_proto::v1::{ErrorCode, ProduceResponse};
use prost::Message as _;
use std::collections::BTreeMap;

/// The lowest id of a marked request. It is large so that no other message decodes as a response to one.
pub const FIRST_MARKED_REQUEST: u64 = 0x00ca_1a00_0000_0000;

/// What the record of a marked request must contain.
pub fn marker(request_id: u64) -> String {
    format!("<marked {request_id}>")
}

/// The trace's evidence for one acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A completed sync covers it.
    Covered,
    /// The response was sent before any covering sync completed.
    BeforeSync,
    /// The response was sent before the record was written to a journal file.
    NeverWritten,
}

/// A finding for each acknowledged marked request, by id.
pub fn check_acknowledgements(calls: &[Call]) -> BTreeMap<u64, Finding> {
    acknowledged(calls).into_iter().map(|(id, sent_at)| (id, finding(calls, id, sent_at))).collect()
}

fn finding(calls: &[Call], request_id: u64, sent_at: usize) -> Finding {
    let marker = marker(request_id);
    let writes = calls.iter().filter(|call| {
        is_journal(call) && call.result >= 0 && call.end_line.is_some_and(|ended| ended < sent_at) && {
            call.data.windows(marker.len()).any(|window| window == marker.as_bytes())
        }
    });
    let mut written = false;
    for write in writes {
        written = true;
        let covers = |sync: &Call| {
            is_sync(sync)
                && sync.target == write.target
                && sync.result == 0
                && write.end_line.is_some_and(|ended| sync.start_line > ended)
                && sync.end_line.is_some_and(|ended| ended < sent_at)
        };
        if calls.iter().any(covers) {
            return Finding::Covered;
        }
    }
    if written { Finding::BeforeSync } else { Finding::NeverWritten }
}

fn is_journal(call: &Call) -> bool {
    call.target.ends_with(".journal") && call.name.contains("write")
}

fn is_sync(call: &Call) -> bool {
    call.name == "fdatasync" || call.name == "fsync"
}

/// Maps each request id to the trace line at which the write of its response started.
fn acknowledged(calls: &[Call]) -> BTreeMap<u64, usize> {
    let mut sockets: BTreeMap<&str, Vec<(usize, &[u8])>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.target.starts_with("socket:")) {
        let sent = usize::try_from(call.result).unwrap_or(0);
        sockets
            .entry(&call.target)
            .or_default()
            .push((call.start_line, call.data.get(..sent).unwrap_or_default()));
    }
    let mut replies = BTreeMap::new();
    for (sent_at, message) in sockets.values().flat_map(|writes| http2::messages(writes)) {
        let Ok(reply) = ProduceResponse::decode(message.as_slice()) else { continue };
        if reply.request_id >= FIRST_MARKED_REQUEST && reply.error() == ErrorCode::None {
            replies.entry(reply.request_id).or_insert(sent_at);
        }
    }
    replies
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: u64 = FIRST_MARKED_REQUEST + 5;

    fn call(name: &str, target: &str, data: &[u8], begun: usize, ended: usize) -> Call {
        let result = if name.contains("sync") { 0 } else { i64::try_from(data.len()).expect("short") };
        Call {
            name: name.into(),
            target: target.into(),
            data: data.into(),
            start_line: begun,
            end_line: Some(ended),
            result,
        }
    }

    fn reply(line: usize) -> Call {
        let message = ProduceResponse { request_id: ID, ..Default::default() }.encode_to_vec();
        let body_length = u8::try_from(message.len()).expect("short");
        let mut bytes = vec![0, 0, body_length + 5, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, body_length];
        bytes.extend(message);
        call("sendto", "socket:[7]", &bytes, line, line)
    }

    fn write(begun: usize, ended: usize) -> Call {
        call("pwrite64", "/d/journal/0001.journal", format!("..{}..", marker(ID)).as_bytes(), begun, ended)
    }

    fn sync(begun: usize, ended: usize) -> Call {
        call("fdatasync", "/d/journal/0001.journal", b"", begun, ended)
    }

    fn check(calls: &[Call]) -> Finding {
        check_acknowledgements(calls).remove(&ID).expect("the reply is found")
    }

    #[test]
    fn a_reply_after_its_sync_is_covered() {
        assert_eq!(check(&[write(1, 2), sync(3, 4), reply(5)]), Finding::Covered);
    }

    #[test]
    fn a_reply_before_or_during_its_sync_is_found() {
        assert_eq!(check(&[write(1, 2), reply(3), sync(4, 5)]), Finding::BeforeSync);
        assert_eq!(check(&[write(1, 2), sync(3, 6), reply(5)]), Finding::BeforeSync);
        assert_eq!(check(&[write(1, 2), reply(5)]), Finding::BeforeSync);
    }

    #[test]
    fn early_failed_or_unrelated_sync_does_not_cover_a_reply() {
        assert_eq!(check(&[sync(1, 4), write(2, 3), reply(5)]), Finding::BeforeSync);
        let failed = Call { result: -1, ..sync(3, 4) };
        assert_eq!(check(&[write(1, 2), failed, reply(5)]), Finding::BeforeSync);
        let other_file = Call { target: "/d/journal/0002.journal".into(), ..sync(3, 4) };
        assert_eq!(check(&[write(1, 2), other_file, reply(5)]), Finding::BeforeSync);
    }

    #[test]
    fn a_reply_without_a_write_is_found() {
        assert_eq!(check(&[sync(3, 4), reply(5)]), Finding::NeverWritten);
        let segment = Call { target: "/d/logs/1/0.log".into(), ..write(1, 2) };
        assert_eq!(check(&[segment, sync(3, 4), reply(5)]), Finding::NeverWritten);
    }
}
