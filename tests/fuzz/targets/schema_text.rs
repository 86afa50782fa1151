//! Any bytes as two schemas of any format and a record.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_schema::fuzz::schema(data);
});
