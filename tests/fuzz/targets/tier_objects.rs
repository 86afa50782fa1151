//! Any bytes as an index, manifest, page or object name of tiered storage.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| cairn_tier::format::fuzz::objects(data));
