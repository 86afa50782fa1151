//! Collects the rows of one commit.

use super::{
    buffer::RowBuffer,
    columns::Columns,
    connect::Envelope,
    error::WriteError,
    files::Files,
    fixed::{FixedRow, HEADERS_MAX},
    json_row,
    key::{self, KEY_BYTES_MAX},
    misfit::Misfit,
    options::{Format, Options},
    plan::{self, Plan},
    schema_cache::SchemaCache,
    typed_row,
};
use crate::{data_file::DataFile, partitioning::Partitioning, schema::Schema};
use bytes::Bytes;
use cairn_client::ConsumedRecord;
use cairn_record::schema_id::{Framed, Part, SchemaId};
use cairn_schema::{limits::MAX_JSON_BYTES, shape::Shape};
use std::sync::Arc;

/// The writer compresses its rows when their buffers reach this size.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// A record is large if it, or its decoded JSON, exceeds this size.
const SMALL_BYTES_MAX: usize = 256 << 10;
/// The most copies of a record's bytes at one time: in its column, in `_value`, and in three stages of the encoder.
const COPIES_MAX: usize = 5;
/// What the encoder needs for each header, besides its bytes.
const HEADER_BYTES: usize = 100;
/// What a value with a schema needs, whatever its size: the largest JSON, and its copies.
const DECODED_BYTES_MAX: usize = (1 + COPIES_MAX) * MAX_JSON_BYTES;

/// Whether all of a value is in its columns.
type Written = Result<(), Misfit>;

/// Returns the schema with which to create a table: the fixed columns and the declared ones.
///
/// A catalog may assign other field ids, so give [`Writer::new`] the schema of the created table.
pub fn initial_schema(options: &Options) -> Result<Schema, WriteError> {
    Ok(Writer::new(options, &Schema::default(), 0)?.finish()?.schema)
}

/// The result of [`Writer::append`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Appended {
    /// The record is a row without an error.
    Row,
    /// The record is a row with its bytes in `_value`, and this reason in `_error`.
    Misfit(String),
    /// The record is **not** a row yet. Call [`Writer::insert_schema`] with this part and id, and then append the record again.
    NeedsSchema(Part, SchemaId),
    /// The record is **not** a row yet. Reserve this many bytes of memory for a call of [`Writer::append_large`].
    NeedsMemory(usize),
}

/// The result of [`Writer::finish`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// The files, which one commit must add together. There is none without rows. A new file starts for each partition,
    /// after 64 MiB, and when the columns change after a row group.
    pub files: Vec<DataFile>,
    /// The schema that the files need. It still has the id of the schema that [`Writer::new`] received. If it differs from
    /// that schema, the commit must add it under a new id, on the condition that the table's schema has not changed.
    pub schema: Schema,
    /// The table's `last-column-id` with this schema.
    pub last_column_id: i32,
    /// The number of rows that have an `_error`.
    pub misfits: u64,
}

/// Collects the rows of one commit in memory. Create a writer from the table's current schema after each commit.
///
/// A writer is `Send`. [`append`](Self::append) and [`finish`](Self::finish) can compute for a second, so call them on a
/// thread that may block. A writer copies what it needs, and holds no reference to a record.
pub struct Writer {
    format: Format,
    columns: Columns,
    buffer: RowBuffer,
    cache: SchemaCache,
    files: Files,
    rows: u64,
    misfits: u64,
}

impl Writer {
    /// Creates a writer for a table with this current schema and `last-column-id`.
    ///
    /// # Errors
    /// Fails with [`WriteError::Schema`] if the table has a required column, or if a fixed column has a type that
    /// Iceberg cannot promote to the expected one.
    pub fn new(options: &Options, schema: &Schema, last_column_id: i32) -> Result<Self, WriteError> {
        Ok(Self {
            format: options.format,
            columns: Columns::open(schema, last_column_id, &options.columns)?,
            buffer: RowBuffer::default(),
            cache: SchemaCache::default(),
            files: Files::default(),
            rows: 0,
            misfits: 0,
        })
    }

    /// Makes the writer put the rows of different partitions into different files.
    #[must_use]
    pub fn with_partitioning(mut self, partitioning: Option<Partitioning>) -> Self {
        self.files.set_partitioning(partitioning);
        self
    }

    /// Adds the row of a record, unless the result is [`Appended::NeedsSchema`] or [`Appended::NeedsMemory`].
    ///
    /// # Errors
    /// The content of a record never causes an error. After an error, discard the writer.
    pub fn append(&mut self, record: &ConsumedRecord) -> Result<Appended, WriteError> {
        if size(record) > SMALL_BYTES_MAX {
            return Ok(self.needs_memory(record));
        }
        self.write(record, false)
    }

    /// Like [`append`](Self::append), but never returns [`Appended::NeedsMemory`].
    pub fn append_large(&mut self, record: &ConsumedRecord) -> Result<Appended, WriteError> {
        // The encoder copies the first value of a column once, and later ones twice.
        if size(record) >= ROW_GROUP_BYTES {
            self.write_row_group()?;
        }
        self.write(record, true)
    }

    fn needs_memory(&self, record: &ConsumedRecord) -> Appended {
        let headers = HEADER_BYTES * record.headers.len().min(HEADERS_MAX);
        let decoded = if self.format == Format::Registry { DECODED_BYTES_MAX } else { 0 };
        Appended::NeedsMemory(COPIES_MAX * size(record) + headers + decoded)
    }

    fn write(&mut self, record: &ConsumedRecord, is_reserved: bool) -> Result<Appended, WriteError> {
        let key = match self.decode_key(record) {
            Ok(key) => key,
            Err(id) => return Ok(Appended::NeedsSchema(Part::Key, id)),
        };
        let mut is_tombstone = record.value.is_none();
        let written = match (self.format, &record.value) {
            (Format::Raw, _) | (_, None) => Ok(()),
            // A decoder copies a field before it finds that the JSON is too large.
            (_, Some(value)) if value.len() > MAX_JSON_BYTES => {
                Err(Misfit::new(format_args!("the value is larger than {MAX_JSON_BYTES} bytes")))
            }
            (Format::Json, Some(value)) => match self.write_envelope(value)? {
                Some((envelope, written)) => {
                    is_tombstone = envelope.payload == "null";
                    written
                }
                None => json_row::write(value, None, &mut self.columns, &mut self.buffer),
            },
            (Format::Registry, Some(value)) => {
                let header = schema_header(record, Part::Value);
                match Framed::parse(header.as_deref(), value) {
                    None => Err(Misfit::new("the value has no schema id")),
                    Some(framed) => match self.cache.schema(Part::Value, framed.id) {
                        None => return Ok(Appended::NeedsSchema(Part::Value, framed.id)),
                        Some(Err(misfit)) => Err(misfit),
                        Some(Ok(schema)) => match self.write_registered(framed, &schema, is_reserved)? {
                            Some(written) => written,
                            None => return Ok(self.needs_memory(record)),
                        },
                    },
                }
            }
        };
        // Only a deletion may have a key and nothing else.
        let resembles_tombstone = !is_tombstone && record.key.is_some() && self.buffer.is_row_empty();
        let mut row = FixedRow {
            buffer: &mut self.buffer,
            leaves: self.columns.fixed_leaves(),
            shared_from: ROW_GROUP_BYTES,
            keeps_value: self.format == Format::Raw || resembles_tombstone,
        };
        if let Some(key) = key
            && let Some(leaf) = self.columns.decoded_key_leaf()
        {
            row.write_decoded_key(leaf, &key);
        }
        let reason = row.write(record, written.err());
        self.buffer.end_row();
        self.rows += 1;
        if self.buffer.memory_bytes() >= ROW_GROUP_BYTES {
            self.write_row_group()?;
        }
        let Some(reason) = reason else { return Ok(Appended::Row) };
        self.misfits += 1;
        Ok(Appended::Misfit(reason))
    }

    /// Supplies the schema that [`Appended::NeedsSchema`] named. The writer keeps a limited number, and may request one again.
    ///
    /// An `Err` becomes the `_error` of each value with this id, and leaves each key with it undecoded. If the registry is
    /// unavailable, retry the request instead.
    pub fn insert_schema(
        &mut self,
        part: Part,
        id: SchemaId,
        schema: Result<Arc<cairn_schema::Schema>, String>,
    ) {
        self.cache.insert_schema(
            part,
            id,
            schema.map_err(|reason| Misfit::new(format_args!("schema {id}: {reason}"))),
        );
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the bytes of memory that the writer holds, in constant time. Most rows are already compressed, and those of the
    /// open files count twice. One call of `append` or `finish` needs about 16 MiB more at most, while it runs.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.buffer.memory_bytes() + self.cache.memory_bytes() + self.files.memory_bytes()
    }

    /// Returns the part of [`memory_bytes`](Self::memory_bytes) that holds rows. Large schemas do not make a large file.
    #[must_use]
    pub fn row_bytes(&self) -> usize {
        self.memory_bytes() - self.cache.memory_bytes()
    }

    /// Completes the files.
    pub fn finish(mut self) -> Result<Finished, WriteError> {
        self.write_row_group()?;
        Ok(Finished {
            files: self.files.finish()?,
            schema: self.columns.schema().clone(),
            last_column_id: self.columns.last_id(),
            misfits: self.misfits,
        })
    }

    /// Returns the key as JSON, unless it is plain text or bytes. The error is the id of a schema that the writer needs.
    fn decode_key(&self, record: &ConsumedRecord) -> Result<Option<String>, SchemaId> {
        let key = record.key.as_ref().filter(|key| self.format != Format::Raw && key.len() <= KEY_BYTES_MAX);
        let Some(key) = key else { return Ok(None) };
        if self.format == Format::Registry {
            let header = schema_header(record, Part::Key);
            if let Some(framed) = Framed::parse(header.as_deref(), key) {
                let schema = self.cache.schema(Part::Key, framed.id).ok_or(framed.id)?;
                return Ok(schema.ok().and_then(|schema| key::from_registered(&framed.body(), &schema)));
            }
        }
        Ok(key::from_json(key))
    }

    /// Writes the payload of Connect's envelope. Returns `None`, and writes nothing, for any other value.
    fn write_envelope<'a>(&mut self, value: &'a [u8]) -> Result<Option<(Envelope<'a>, Written)>, WriteError> {
        let Some(envelope) = Envelope::parse(value).filter(|_| self.columns.unwraps_envelopes()) else {
            return Ok(None);
        };
        let written = match envelope.schema {
            None if envelope.payload == "null" => Ok(()),
            None => json_row::write(envelope.payload.as_bytes(), None, &mut self.columns, &mut self.buffer),
            Some(schema) => {
                let plan = if let Some(plan) = self.cache.connect_plan(schema) {
                    plan
                } else {
                    let Some(shape) = cairn_schema::connect::shape(schema) else { return Ok(None) };
                    let plan = self.plan(&shape)?;
                    self.cache.insert_connect_plan(schema, plan.clone());
                    plan
                };
                plan.and_then(|plan| typed_row::write(envelope.payload, &plan, &mut self.buffer))
            }
        };
        self.columns.keep_unwrapping_envelopes();
        Ok(Some((envelope, written)))
    }

    /// Returns `None` if the decoded record is large, and no memory is reserved for it.
    fn write_registered(
        &mut self,
        framed: Framed<'_>,
        schema: &cairn_schema::Schema,
        is_reserved: bool,
    ) -> Result<Option<Written>, WriteError> {
        let id = framed.id;
        let body = framed.body();
        let body: &[u8] = &body;
        if schema.format() == cairn_schema::Format::Json {
            let types = self.cache.json_types(id, schema);
            return Ok(Some(json_row::write(body, Some(types), &mut self.columns, &mut self.buffer)));
        }
        // Decoding comes first, so that random bytes after a schema's id do not add its columns.
        let decoded = if is_reserved {
            schema.decode(body, MAX_JSON_BYTES).map(Some)
        } else {
            schema.decode_within(body, SMALL_BYTES_MAX)
        };
        let text = match decoded {
            Ok(Some(text)) => text,
            Ok(None) => return Ok(None),
            Err(error) => {
                return Ok(Some(Err(Misfit::new(format_args!("cannot decode with schema {id}: {error}")))));
            }
        };
        let key = (id, schema.message_name(body));
        let plan = match self.cache.plan(&key) {
            Some(plan) => plan,
            None => {
                let plan = match schema.shape(body) {
                    Ok(shape) => self.plan(&shape)?,
                    Err(error) => Err(Misfit::new(error)),
                };
                self.cache.insert_plan(key, plan.clone());
                plan
            }
        };
        Ok(Some(plan.and_then(|plan| typed_row::write(&text, &plan, &mut self.buffer))))
    }

    /// Plans how to write the records of a schema, and changes the columns to those that they need.
    fn plan(&mut self, shape: &Shape) -> Result<Result<Arc<Plan>, Misfit>, WriteError> {
        let planned = match plan::plan(shape, &self.columns) {
            Ok(planned) => planned,
            Err(misfit) => return Ok(Err(misfit)),
        };
        if planned.schema.fields != self.columns.schema().fields {
            // A new member of a struct would need levels for the buffered rows, and moves the Parquet columns after it.
            self.write_row_group()?;
        }
        if planned.schema != *self.columns.schema() {
            self.columns.replace(planned.schema, planned.last_id);
            self.cache.clear_plans();
        }
        self.columns.finalize_types();
        Ok(Ok(Arc::new(planned.plan)))
    }

    fn write_row_group(&mut self) -> Result<(), WriteError> {
        if self.buffer.rows() == 0 {
            return Ok(());
        }
        self.columns.finalize_types();
        self.files.write(std::mem::take(&mut self.buffer), &self.columns.schema().fields)
    }
}

fn schema_header(record: &ConsumedRecord, part: Part) -> Option<Bytes> {
    record.headers.last(part.header())?.value
}

/// Returns the size of a record's key, value and headers.
fn size(record: &ConsumedRecord) -> usize {
    let length = |bytes: Option<&Bytes>| bytes.map_or(0, Bytes::len);
    // Each of a header's two lengths takes at least a byte.
    let headers = record.headers.iter().map(|header| 2 + header.key.len() + length(header.value.as_ref()));
    length(record.key.as_ref()) + length(record.value.as_ref()) + headers.sum::<usize>()
}
