//! Decoding and encoding errors. Each names the field. A decoding error also gives the byte position, for comparison
//! with a packet capture.

/// A malformed message. The connection that sent it cannot be trusted any further.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{field} at byte {position}: {problem}")]
pub struct DecodeError {
    /// The field, as `Struct.field`.
    pub field: &'static str,
    /// The read position in bytes from the start of the frame, not counting its 4-byte length prefix.
    pub position: usize,
    /// What is wrong at that position.
    pub problem: DecodeProblem,
}

/// The cause of a [`DecodeError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeProblem {
    /// The input ends before the field does. For a length-prefixed field, the declared length counts.
    #[error("truncated: {wanted_bytes} bytes needed, {remaining_bytes} remain")]
    Truncated {
        /// Bytes the field needs.
        wanted_bytes: usize,
        /// Bytes that are left.
        remaining_bytes: usize,
    },
    /// An array declares more elements than the remaining bytes can hold.
    #[error(
        "array declares {count} elements of at least {element_bytes_min} bytes each, but only {remaining_bytes} bytes remain"
    )]
    CountBeyondEnd {
        /// The declared count.
        count: usize,
        /// Minimum encoded size of one element.
        element_bytes_min: usize,
        /// Bytes that are left.
        remaining_bytes: usize,
    },
    /// A length or count below -1.
    #[error("invalid length {length}")]
    NegativeLength {
        /// The declared length.
        length: i32,
    },
    /// The field is null but is not nullable in this version.
    #[error("null is not allowed in this version")]
    Null,
    /// A string, compact or not, exceeds the protocol's length limit.
    #[error("a string of {bytes} bytes is longer than 32767")]
    StringTooLong {
        /// The declared length.
        bytes: usize,
    },
    /// A string is not valid UTF-8.
    #[error("the string is not UTF-8")]
    NotUtf8,
    /// A varint has more than 32 bits.
    #[error("varint exceeds 32 bits")]
    VarintTooLong,
    /// Tags are not in strictly ascending order.
    #[error("tagged fields are out of order: tag {tag} follows tag {previous}")]
    TagOrder {
        /// The tag found.
        tag: u32,
        /// The tag before it.
        previous: u32,
    },
    /// The value of a known tagged field is shorter than its declared size.
    #[error("{extra_bytes} bytes follow the value inside its tagged field")]
    TaggedFieldSize {
        /// Declared bytes that the value did not use.
        extra_bytes: usize,
    },
    /// Bytes remain after the last field.
    #[error("{extra_bytes} bytes follow the message")]
    TrailingBytes {
        /// How many bytes are left over.
        extra_bytes: usize,
    },
    /// The decoded message would take more memory than the caller allows.
    #[error("message exceeds the memory limit: {wanted_bytes} more bytes needed, {allowed_bytes} available")]
    Memory {
        /// Memory that the field needs, in bytes.
        wanted_bytes: usize,
        /// What remains of the message's memory limit, in bytes.
        allowed_bytes: usize,
    },
    /// A version outside the served range.
    #[error("version {version} is not served")]
    Version {
        /// The requested version.
        version: i16,
    },
}

/// A value cannot be encoded in the requested version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot encode {field}: {problem}")]
pub struct EncodeError {
    /// The field, as `Struct.field`.
    pub field: &'static str,
    /// Why the field cannot be encoded.
    pub problem: EncodeProblem,
}

/// The cause of an [`EncodeError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodeProblem {
    /// The value is null but the field is not nullable in this version.
    #[error("null is not allowed in this version")]
    Null,
    /// The field does not exist in this version, and omitting its value would change the message's meaning.
    #[error("the field does not exist in version {version} and cannot be omitted")]
    NotInVersion {
        /// The requested version.
        version: i16,
    },
    /// A length does not fit in its prefix.
    #[error("length {length} exceeds the maximum of {length_max}")]
    TooLong {
        /// The length in bytes or elements.
        length: usize,
        /// The maximum length.
        length_max: usize,
    },
    /// A version outside the served range.
    #[error("version {version} is not served")]
    Version {
        /// The requested version.
        version: i16,
    },
}
