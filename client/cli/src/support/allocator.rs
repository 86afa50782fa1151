//! Configures mimalloc, which is the allocator of the `cairn` program.

use mimalloc as _;
use std::ffi::{c_int, c_long};

/// `mi_option_purge_delay` in `mimalloc.h`. The Rust bindings have no constant for it.
const PURGE_DELAY: c_int = 15;

/// Makes the allocator return freed memory to the system at once, unless `MIMALLOC_PURGE_DELAY` is set.
///
/// By default it waits for a second. A process that frees buffers of ever different sizes then holds several times the memory
/// that it uses. Call this before the process starts a thread.
#[expect(unsafe_code, reason = "mimalloc's options have only a C interface")]
pub(crate) fn return_freed_memory_at_once() {
    unsafe extern "C" {
        fn mi_option_set_default(option: c_int, value: c_long);
    }
    // SAFETY: The function only stores the value, and no other thread exists that could read it.
    unsafe { mi_option_set_default(PURGE_DELAY, 0) }
}
