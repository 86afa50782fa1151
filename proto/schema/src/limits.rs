//! Bounds on the time, memory and stack that an untrusted schema or record can use.

/// Maximum size of one schema's text.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// Maximum size of a schema together with its direct and indirect references.
pub const MAX_TOTAL_BYTES: usize = 4 << 20;
/// Maximum number of direct and indirect references.
pub const MAX_REFERENCES: usize = 100;
/// Maximum nesting of brackets in a schema's text, and in a record's JSON form.
pub const MAX_DEPTH: usize = 64;
/// Maximum size of a record's JSON form.
pub const MAX_JSON_BYTES: usize = 16 << 20;
/// Maximum number of values in the JSON of a record to encode.
pub const MAX_JSON_VALUES: usize = 1 << 20;
/// Maximum number of steps in one comparison of two schemas.
pub const MAX_STEPS: usize = 1_000_000;
/// Maximum number of incompatibilities that one comparison reports.
pub const MAX_REASONS: usize = 20;
