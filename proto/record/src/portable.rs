//! Rules for the compressed records of a produced batch. A consumer cannot get past a batch that its decompressor rejects, so
//! the leader accepts only the subset of each format that the common client libraries read.
//!
//! These rules apply to produce only. Stored batches may predate them and are read with [`Compression::decompress`].

use crate::{
    BatchError, Compression, DecompressLimit,
    bounded::CodecError,
    compression::{XERIAL_MAGIC, XERIAL_VERSIONS, read_all, snappy_decompress},
    lz4,
};
use bytes::Bytes;

impl Compression {
    /// Like [`decompress`](Self::decompress), but also rejects input that a common consumer cannot read.
    pub(crate) fn decompress_portable(
        self,
        packed: &Bytes,
        limit: DecompressLimit,
    ) -> Result<Bytes, BatchError> {
        let result = match self {
            Self::None => return Ok(packed.clone()),
            Self::Gzip => gzip(packed, limit),
            Self::Snappy => snappy(packed, limit),
            Self::Lz4 => lz4::decompress_portable(packed, limit.bytes_max),
            #[cfg(feature = "zstd")]
            Self::Zstd => crate::zstandard::decompress_portable(packed, limit.bytes_max),
            #[cfg(not(feature = "zstd"))]
            Self::Zstd => return Err(BatchError::ZstdDisabled),
        };
        result.map(Bytes::from).map_err(|error| self.to_batch_error(error, limit.bytes_max))
    }
}

/// librdkafka stops after the first member.
fn gzip(packed: &[u8], limit: DecompressLimit) -> Result<Vec<u8>, CodecError> {
    let mut decoder = flate2::bufread::GzDecoder::new(packed);
    let plain = read_all(&mut decoder, packed.len(), limit)?;
    match decoder.into_inner().len() {
        0 => Ok(plain),
        extra => Err(CodecError::invalid(format!(
            "{extra} bytes follow the first member: send exactly one member"
        ))),
    }
}

/// Clients check the versions of the xerial framing, or recognize the framing by its whole header.
fn snappy(packed: &[u8], limit: DecompressLimit) -> Result<Vec<u8>, CodecError> {
    if packed.strip_prefix(&XERIAL_MAGIC).is_some_and(|framed| !framed.starts_with(&XERIAL_VERSIONS)) {
        return Err(CodecError::invalid("the xerial header must have version 1 and compatible version 1"));
    }
    snappy_decompress(packed, limit)
}
