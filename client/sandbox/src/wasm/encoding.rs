//! The ABI's encoding, which is that of a Kafka record: zigzag varints, and byte strings with a length of -1 for null.

use cairn_proto::record::varint::{put_varlong, read_varint};

use crate::Input;

/// A description of what is wrong with the bytes.
pub(super) type Malformed = &'static str;

pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_varlong(out, i64::try_from(count).unwrap_or(i64::MAX));
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => put_bytes(out, bytes),
        None => put_varlong(out, -1),
    }
}

/// Appends a record's key, value and headers.
pub(super) fn put_payload(out: &mut Vec<u8>, input: &Input) {
    put_nullable(out, input.key.as_deref());
    put_nullable(out, input.value.as_deref());
    put_count(out, input.headers.len());
    for header in &input.headers {
        put_bytes(out, &header.key);
        put_nullable(out, header.value.as_deref());
    }
}

/// Reads fields from untrusted bytes.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads a varint. Every number in the ABI fits in 32 bits.
    pub(super) fn varint(&mut self) -> Result<i32, Malformed> {
        let next_byte = || self.0.split_off_first().copied().ok_or("it ends inside a field");
        read_varint(next_byte)?.ok_or("a number exceeds 32 bits")
    }

    pub(super) fn count(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.varint()?).or(Err("a count is negative"))
    }

    pub(super) fn nullable(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        let length = match self.varint()? {
            -1 => return Ok(None),
            length => usize::try_from(length).or(Err("a length is negative"))?,
        };
        self.0.split_off(..length).map(Some).ok_or("a length exceeds the remaining bytes")
    }

    /// Reads a string. Null counts as empty.
    pub(super) fn text(&mut self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.nullable()?.unwrap_or_default()).or(Err("a string is not UTF-8"))
    }

    /// Reads a header. Go's SDK encodes a nil key as null, which counts as empty.
    fn header(&mut self) -> Result<(&'a [u8], Option<&'a [u8]>), Malformed> {
        Ok((self.nullable()?.unwrap_or_default(), self.nullable()?))
    }

    pub(super) fn finish(self) -> Result<(), Malformed> {
        if self.0.is_empty() { Ok(()) } else { Err("bytes follow its last field") }
    }
}

/// A validated record from the guest.
pub(super) struct Payload<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    /// The encoded headers. They stay in the guest's memory, because a list of them could be 16 times as large.
    headers: Reader<'a>,
}

impl<'a> Payload<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let key = reader.nullable()?;
        let value = reader.nullable()?;
        let count = reader.count()?;
        let headers = reader;
        for _ in 0..count {
            reader.header()?;
        }
        reader.finish()?;
        Ok(Self { key, value, headers })
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut reader = self.headers;
        std::iter::from_fn(move || reader.header().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use cairn_client::Header;
    use proptest::{collection::vec, option, prelude::*};

    fn bytes() -> impl Strategy<Value = Bytes> {
        vec(any::<u8>(), 0..200).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn payload_round_trips_and_no_prefix_or_extension_parses(
            key in option::of(bytes()),
            value in option::of(bytes()),
            headers in vec((bytes(), option::of(bytes())), 0..3),
        ) {
            let headers = headers.into_iter().map(|(key, value)| Header { key, value }).collect();
            let input = Input { key, value, headers, ..Input::default() };
            let mut encoded = Vec::new();
            put_payload(&mut encoded, &input);
            let payload = Payload::parse(&encoded).unwrap();
            prop_assert_eq!((payload.key, payload.value), (input.key.as_deref(), input.value.as_deref()));
            prop_assert!(payload.headers().eq(input.headers.iter().map(|each| (&*each.key, each.value.as_deref()))));
            prop_assert!((0..encoded.len()).all(|end| Payload::parse(&encoded[..end]).is_err()));
            encoded.push(0);
            prop_assert!(Payload::parse(&encoded).is_err());
        }

        #[test]
        fn varint_is_read_only_if_it_fits(value in prop_oneof![any::<i64>(), -(1_i64 << 33)..1 << 33]) {
            let mut encoded = Vec::new();
            put_varlong(&mut encoded, value);
            prop_assert_eq!(Reader(&encoded).varint().ok(), i32::try_from(value).ok());
        }
    }
}
