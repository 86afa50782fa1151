//! Stores WebAssembly modules in chunks, and reads them back.
//!
//! A chunk's key is its function and its index, so functions share no chunks. The transaction that replaces or deletes a
//! definition also overwrites or deletes its chunks, and compaction then frees their space.

use crate::{
    PoolError,
    read::{BUFFER_BYTES, next_run},
};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use cairn_client::{Client, ConsumeError, Record, StartAt};
use cairn_pool::{
    CHUNK_BYTES, Definition, MODULES_PARTITION, Module, Unreadable, chunk_key, definitions_topic,
    stored_chunks,
};
use data_encoding::HEXLOWER;

/// Returns the digest and size that identify a module.
#[must_use]
pub fn module_of(bytes: &[u8]) -> Module {
    Module { sha256: HEXLOWER.encode(digest(&SHA256, bytes).as_ref()), bytes: bytes.len() as u64 }
}

/// Reads the module of the function `name`, and verifies its digest. Returns `None` for a jq function.
///
/// # Errors
/// Fails if the topic cannot be read, or with [`PoolError::Module`]. That error is expected for an outdated definition, whose
/// chunks compaction may have removed.
pub async fn load_module(
    client: &Client,
    pool: &str,
    name: &str,
    definition: &Definition,
) -> Result<Option<Bytes>, PoolError> {
    let Some(module) = definition.spec.module() else { return Ok(None) };
    let bytes = match read_chunks(client, pool, name, module, definition.module_offset).await {
        Err(PoolError::Consume(ConsumeError::OffsetOutOfRange { .. })) => Vec::new(),
        bytes => bytes?,
    };
    if module_of(&bytes) == *module {
        Ok(Some(bytes.into()))
    } else {
        Err(PoolError::Module(name.to_owned()))
    }
}

async fn read_chunks(
    client: &Client,
    pool: &str,
    name: &str,
    module: &Module,
    offset: Option<i64>,
) -> Result<Vec<u8>, PoolError> {
    let topic = definitions_topic(pool);
    let start = offset.map_or(StartAt::Beginning, StartAt::Offset);
    let builder = client.consumer().assign(&*topic, [MODULES_PARTITION]).from(start);
    let mut consumer = Box::pin(builder.buffer_bytes(BUFFER_BYTES).build()).await?;
    // The commit marker may reach this partition later than the definition's, so the last stable offset could be too low.
    let end = consumer.high_watermark(&topic, MODULES_PARTITION);
    let mut bytes = Vec::new();
    let mut index = 0;
    while index < module.chunks() && consumer.position(&topic, MODULES_PARTITION) < end {
        for record in next_run(&mut consumer, &topic).await? {
            let record = record?;
            if index < module.chunks() && record.key.as_deref() == Some(chunk_key(name, index).as_bytes()) {
                bytes.extend_from_slice(&record.value.unwrap_or_default());
                index += 1;
            }
        }
    }
    Ok(bytes)
}

/// Returns the records that replace the module of the definition `old` with `new`, which may be empty. Tombstones come last.
pub(crate) fn chunk_records(
    pool: &str,
    name: &str,
    old: Option<&Result<Definition, Unreadable>>,
    new: &Bytes,
) -> Vec<Record> {
    let old_chunks = old.map_or(0, stored_chunks);
    let topic = definitions_topic(pool);
    let record = |index| Record::to(&*topic).partition(MODULES_PARTITION).key(chunk_key(name, index));
    let chunks = (0..).zip(new.chunks(CHUNK_BYTES));
    let mut records: Vec<_> =
        chunks.map(|(index, chunk)| record(index).value(new.slice_ref(chunk))).collect();
    records.extend((records.len() as u64..old_chunks).map(record));
    records
}
