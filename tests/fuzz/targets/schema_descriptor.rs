//! Any bytes as a Protobuf file descriptor.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    cairn_schema::fuzz::descriptor(data);
});
