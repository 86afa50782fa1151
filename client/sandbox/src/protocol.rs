//! The frames on the pipes between a parent and its child. Does no I/O.
//!
//! A frame is a 32-bit length, a kind and a body of that length. Integers are little-endian. A field is a 32-bit length
//! and that many bytes, and the largest length means null. Frames are never stored, so the format can change with
//! [`VERSION`].

use crate::spec::{Code, Input, Limits, Output, Spec};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use cairn_client::Header;
use serde::{Deserialize, Serialize};

/// The environment variable that marks a child. Its value is the parent's [`VERSION`].
pub(crate) const VARIABLE: &str = "CAIRN_SANDBOX_PROTOCOL";
pub(crate) const VERSION: &str = "2";
/// The size of a frame's length and kind.
pub(crate) const HEADER_BYTES: usize = 5;
/// The size of one read or write. It equals the default capacity of a pipe on Linux.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// The maximum size of a log line or of a failure's reason.
pub(crate) const TEXT_BYTES_MAX: usize = 1024;
/// What each output and each header adds to the size of a record's outputs. This bounds their number.
pub(crate) const PART_BYTES: usize = 64;
const NULL: u32 = u32::MAX;

/// The kinds of frames.
pub(crate) mod kind {
    /// From the parent, first: a [`Start`](super::Start).
    pub(crate) const START: u8 = 1;
    /// From the parent: one input.
    pub(crate) const RECORD: u8 = 2;
    /// From the parent: the registry's response, as JSON.
    pub(crate) const RESPONSE: u8 = 3;
    /// The code has started.
    pub(crate) const READY: u8 = 4;
    /// The code cannot start. The body is the reason.
    pub(crate) const INVALID: u8 = 5;
    /// The outputs of the oldest record without an outcome.
    pub(crate) const OUTPUTS: u8 = 6;
    /// The oldest record without an outcome failed. The body is the reason.
    pub(crate) const FAILED: u8 = 7;
    /// The oldest record without an outcome exceeded its time, and the child exits.
    pub(crate) const TIMED_OUT: u8 = 8;
    /// One line of the function's log.
    pub(crate) const LOG: u8 = 9;
    /// A request to the registry, as JSON.
    pub(crate) const REQUEST: u8 = 10;
    /// The child is busy.
    pub(crate) const HEARTBEAT: u8 = 11;
}

/// A frame violates the protocol.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

impl From<bytes::TryGetError> for Malformed {
    fn from(_: bytes::TryGetError) -> Self {
        Self
    }
}

impl From<serde_json::Error> for Malformed {
    fn from(_: serde_json::Error) -> Self {
        Self
    }
}

/// Returns the output limit, lowered to what a frame can hold.
pub(crate) fn output_bytes_max(limits: &Limits) -> usize {
    usize::try_from(limits.output_bytes.min(1 << 30)).unwrap_or(usize::MAX)
}

/// Converts untrusted bytes to text of at most [`TEXT_BYTES_MAX`] bytes. It shortens the middle, because an error
/// message often has a large value before its explanation.
pub(crate) fn text(bytes: &[u8]) -> String {
    const GAP: &str = " ... ";
    let text = String::from_utf8_lossy(bytes);
    if text.len() <= TEXT_BYTES_MAX {
        return text.into_owned();
    }
    let half = (TEXT_BYTES_MAX - GAP.len()) / 2;
    let start = text.get(..text.floor_char_boundary(half)).unwrap_or_default();
    let end = text.get(text.ceil_char_boundary(text.len() - half)..).unwrap_or_default();
    format!("{start}{GAP}{end}")
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(NULL)
}

/// Returns the header of a frame.
pub(crate) fn header(kind: u8, body_bytes: usize) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = length(body_bytes).to_le_bytes();
    [a, b, c, d, kind]
}

/// Returns the kind and the body's size.
pub(crate) fn parse_header([a, b, c, d, kind]: [u8; HEADER_BYTES]) -> (u8, usize) {
    (kind, u32::from_le_bytes([a, b, c, d]) as usize)
}

/// Appends a frame whose body `write` appends.
pub(crate) fn put_frame(out: &mut Vec<u8>, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    write(out);
    if let Some((slot, body)) = out.get_mut(start..).and_then(<[u8]>::split_first_chunk_mut) {
        *slot = header(kind, body.len());
    }
}

/// Removes the first frame from `buffer` if it is complete, and makes room for the rest of a large one. Rejects an oversized
/// frame by its header alone.
pub(crate) fn take_frame(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<(u8, Bytes)>, Malformed> {
    let Some((header, rest)) = buffer.split_first_chunk() else { return Ok(None) };
    let (kind, size) = parse_header(*header);
    if size > bytes_max {
        return Err(Malformed);
    }
    if rest.len() < size {
        // A buffer that grew with each read would copy a large frame several times, and end with twice its size. Smaller
        // frames take less memory if they share the buffers of the reads.
        if size > 2 * CHUNK_BYTES {
            buffer.reserve(size - rest.len() + CHUNK_BYTES);
        }
        return Ok(None);
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some((kind, buffer.split_to(size).freeze())))
}

/// Serializes one of this crate's messages, none of which can fail to serialize.
pub(crate) fn json(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).unwrap_or_default()
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    out.put_u32_le(field.map_or(NULL, |bytes| length(bytes.len())));
    out.extend_from_slice(field.unwrap_or_default());
}

fn take_field(body: &mut Bytes) -> Result<Option<Bytes>, Malformed> {
    match body.try_get_u32_le()? {
        NULL => Ok(None),
        size if size as usize <= body.len() => Ok(Some(body.split_to(size as usize))),
        _ => Err(Malformed),
    }
}

/// The first frame that a child receives.
#[derive(Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) spec: Spec,
    /// Whether the parent can send requests to a schema registry.
    pub(crate) has_registry: bool,
    /// The child writes the outcomes of this many records one by one, so that a crash loses none of them.
    pub(crate) unbuffered: usize,
}

impl Start {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_frame(out, kind::START, |out| {
            put_field(out, Some(&json(self)));
            if let Code::Wasm(module) = &self.spec.code {
                out.extend_from_slice(module);
            }
        });
    }

    pub(crate) fn parse(mut body: Bytes) -> Result<Self, Malformed> {
        let mut start: Self = serde_json::from_slice(&take_field(&mut body)?.ok_or(Malformed)?)?;
        if let Code::Wasm(module) = &mut start.spec.code {
            *module = body;
        }
        Ok(start)
    }
}

/// Returns roughly the size of an input's frame.
pub(crate) fn input_bytes(input: &Input) -> usize {
    let headers = input.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
    let fields = [input.key.as_ref(), input.value.as_ref()].into_iter().chain(headers);
    PART_BYTES + fields.map(|field| 4 + field.map_or(0, Bytes::len)).sum::<usize>()
}

pub(crate) fn put_input(out: &mut Vec<u8>, input: &Input) {
    put_frame(out, kind::RECORD, |out| {
        out.put_u32_le(input.partition);
        out.put_i64_le(input.offset);
        out.put_i64_le(input.timestamp_ms);
        put_field(out, input.key.as_deref());
        put_field(out, input.value.as_deref());
        for header in &input.headers {
            put_field(out, Some(&header.key));
            put_field(out, header.value.as_deref());
        }
    });
}

pub(crate) fn parse_input(mut body: Bytes) -> Result<Input, Malformed> {
    let mut input = Input {
        partition: body.try_get_u32_le()?,
        offset: body.try_get_i64_le()?,
        timestamp_ms: body.try_get_i64_le()?,
        key: take_field(&mut body)?,
        value: take_field(&mut body)?,
        headers: Vec::new(),
    };
    while !body.is_empty() {
        let key = take_field(&mut body)?.ok_or(Malformed)?;
        input.headers.push(Header { key, value: take_field(&mut body)? });
    }
    Ok(input)
}

/// Builds the body of an `OUTPUTS` frame. Each output is its topic's index, key, value and headers. A null header key
/// ends the headers.
pub(crate) struct OutputWriter {
    body: Vec<u8>,
    /// The size of the outputs, as the limit counts it. It is at least the size of `body`.
    charged: usize,
    bytes_max: usize,
    topics: usize,
}

impl OutputWriter {
    pub(crate) fn new(spec: &Spec) -> Self {
        let bytes_max = output_bytes_max(&spec.limits);
        let topics = spec.outputs.len();
        Self { body: Vec::new(), charged: 0, bytes_max, topics }
    }

    pub(crate) fn body(&self) -> &[u8] {
        &self.body
    }

    pub(crate) fn clear(&mut self) {
        self.body.clear();
        self.body.shrink_to(CHUNK_BYTES * 16);
        self.charged = 0;
    }

    /// Appends one output. After an error, the body is unchanged.
    pub(crate) fn write<'a>(
        &mut self,
        topic: usize,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<(), String> {
        if topic >= self.topics {
            return Err(format!("the function has no output topic with the index {topic}"));
        }
        let start = self.body.len();
        self.body.put_u32_le(length(topic));
        let written = self.put_pair(key, value).and_then(|()| {
            headers.into_iter().try_for_each(|(key, value)| match str::from_utf8(key) {
                Ok(_) => self.put_pair(Some(key), value),
                Err(_) => Err("the name of an output's header is not UTF-8".into()),
            })
        });
        match written {
            Ok(()) => put_field(&mut self.body, None),
            Err(_) => self.body.truncate(start),
        }
        written
    }

    fn put_pair(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), String> {
        self.charged += PART_BYTES + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        if self.charged > self.bytes_max {
            return Err(output_limit_reason(self.bytes_max));
        }
        put_field(&mut self.body, key);
        put_field(&mut self.body, value);
        Ok(())
    }
}

pub(crate) fn output_limit_reason(bytes_max: usize) -> String {
    format!("the outputs of the record exceed the limit of {bytes_max} bytes")
}

/// Parses and validates the body of an `OUTPUTS` frame. The keys and values are slices of it.
pub(crate) fn parse_outputs(mut body: Bytes, spec: &Spec) -> Result<Vec<Output>, Malformed> {
    let mut budget = output_bytes_max(&spec.limits);
    let mut charge = |key: &Option<Bytes>, value: &Option<Bytes>| {
        let size = PART_BYTES + key.as_ref().map_or(0, Bytes::len) + value.as_ref().map_or(0, Bytes::len);
        budget.checked_sub(size).map(|rest| budget = rest).ok_or(Malformed)
    };
    let mut outputs = Vec::new();
    while !body.is_empty() {
        let topic = body.try_get_u32_le()? as usize;
        if topic >= spec.outputs.len() {
            return Err(Malformed);
        }
        let key = take_field(&mut body)?;
        let value = take_field(&mut body)?;
        charge(&key, &value)?;
        let mut headers = Vec::new();
        while let name @ Some(_) = take_field(&mut body)? {
            let value = take_field(&mut body)?;
            charge(&name, &value)?;
            let name = name.as_deref().and_then(|name| str::from_utf8(name).ok()).ok_or(Malformed)?;
            headers.push((name.to_owned(), value));
        }
        outputs.push(Output { topic, key, value, headers });
    }
    Ok(outputs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_pool::Jq;
    use proptest::prelude::*;

    fn spec() -> Spec {
        let mut spec = crate::testing::spec(Code::Jq(Jq::default()), &["a", "b"]);
        spec.limits.output_bytes = 300;
        spec
    }

    fn two_outputs() -> Vec<u8> {
        let mut writer = OutputWriter::new(&spec());
        writer.write(1, None, Some(b"v"), [(&b"h"[..], None)]).unwrap();
        assert!(writer.write(2, None, None, []).unwrap_err().contains("index 2"));
        assert!(writer.write(0, None, None, [(&b"\xff"[..], None)]).unwrap_err().contains("UTF-8"));
        writer.write(0, Some(b""), None, []).unwrap();
        assert!(writer.write(0, None, None, []).unwrap_err().contains("300 bytes"));
        writer.body
    }

    #[test]
    fn rejected_outputs_leave_the_body_valid() {
        let first =
            Output { topic: 1, key: None, value: Some("v".into()), headers: vec![("h".into(), None)] };
        let second = Output { topic: 0, key: Some("".into()), value: None, headers: Vec::new() };
        assert_eq!(parse_outputs(two_outputs().into(), &spec()), Ok(vec![first, second]));
    }

    #[test]
    fn parent_enforces_the_output_limit_and_the_frame_size() {
        assert_eq!(parse_outputs(two_outputs().repeat(2).into(), &spec()), Err(Malformed));
        assert_eq!(take_frame(&mut BytesMut::from(&header(kind::LOG, 11)[..]), 10), Err(Malformed));
        assert_eq!(take_frame(&mut BytesMut::from(&header(kind::LOG, 10)[..]), 10), Ok(None));
    }

    #[test]
    fn buffer_grows_once_for_a_large_frame() {
        let size = 64 * CHUNK_BYTES;
        let mut buffer = BytesMut::from(&header(kind::LOG, size)[..]);
        assert_eq!(take_frame(&mut buffer, size), Ok(None));
        let capacity = buffer.capacity();
        assert!((size..size + 2 * CHUNK_BYTES).contains(&capacity), "{capacity}");
        for _ in 0..64 {
            assert_eq!(take_frame(&mut buffer, size), Ok(None));
            buffer.put_bytes(1, CHUNK_BYTES);
            assert_eq!(buffer.capacity(), capacity);
        }
        assert_eq!(take_frame(&mut buffer, size), Ok(Some((kind::LOG, vec![1; size].into()))));
    }

    #[test]
    fn long_text_keeps_its_start_and_its_end() {
        let text = text(format!("start{}end", "é".repeat(2000)).as_bytes());
        assert!(text.len() <= TEXT_BYTES_MAX && text.starts_with("start") && text.ends_with("end"));
    }

    proptest! {
        #[test]
        fn corrupt_outputs_never_name_an_unknown_topic(at in 0..42usize, byte: u8, cut in 0..43usize) {
            let mut body = two_outputs();
            body[at] = byte;
            body.truncate(cut);
            let outputs = parse_outputs(body.into(), &spec()).unwrap_or_default();
            prop_assert!(outputs.iter().all(|output| output.topic < 2));
        }
    }
}
