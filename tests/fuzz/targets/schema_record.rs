//! Any bytes as a record to decode or encode with a schema.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_schema::fuzz::record(data);
});
