//! Entry points for property tests and fuzz targets. They accept arbitrary bytes and must not panic.

use crate::{checksummed_text, dir::small_files_round_trip};

/// Parses `data` as each small file of a data directory, both unchanged and with a valid checksum line appended, so
/// that the parser is reached too. Asserts that parsed input re-encodes identically. Returns whether any of them
/// parsed.
pub fn small_file(data: &[u8]) -> bool {
    let mut sealed = data.to_vec();
    sealed.extend_from_slice(checksummed_text::checksum_line(data).as_bytes());
    [data, &sealed].into_iter().filter(|bytes| small_files_round_trip(bytes)).count() > 0
}
