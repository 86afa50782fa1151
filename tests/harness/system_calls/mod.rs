//! Parses a broker's `strace` output and checks that no acknowledgement is sent before the sync that covers it. This
//! detects missing syncs, which `kill -9` tests cannot.

mod acknowledgements;
mod http2;
mod trace;

pub use acknowledgements::{FIRST_MARKED_REQUEST, Finding, check_acknowledgements, marker};
pub use trace::{Call, parse};

/// Returns the `strace` command prefix whose output [`parse`] accepts. The tracer runs detached, so the broker remains
/// a direct child of the test and receives its signals.
pub fn strace(output: &std::path::Path) -> Vec<std::ffi::OsString> {
    let calls = "trace=write,writev,pwrite64,pwritev,pwritev2,sendto,sendmsg,fsync,fdatasync";
    let mut words: Vec<std::ffi::OsString> =
        ["strace", "-D", "-f", "-y", "-xx", "-s", "1048576", "-e", calls, "-o"].map(Into::into).to_vec();
    words.push(output.into());
    words
}
