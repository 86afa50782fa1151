//! Copies the part of a segment that a truncation keeps. An unreadable page stays detectable as corruption: the copy
//! has zeros there, which fail the batch's checksum.

use cairn_disk::{DiskFile, DiskResult};

/// Bytes copied per step.
const COPY_BYTES: u64 = 4 << 20;
/// The unit in which unreadable data is skipped.
const PAGE_BYTES: usize = 4096;

/// Copies the first `bytes` of `source` to `target`, which must be preallocated and contain only zeros or the same bytes.
///
/// # Errors
/// Writing the target fails, or reading the source fails for a reason other than corruption.
pub(super) fn copy_prefix(source: &dyn DiskFile, target: &dyn DiskFile, bytes: u64) -> DiskResult<()> {
    let mut done = 0;
    while done < bytes {
        let length = usize::try_from((bytes - done).min(COPY_BYTES)).unwrap_or(usize::MAX);
        match source.prefault(done, length) {
            Ok(()) => target.write_at(done, &[&source.slice(done, length)?])?,
            Err(_) => copy_pages(source, target, done, length)?,
        }
        done += length as u64;
    }
    Ok(())
}

/// Copies with one read call per page, because mapping can fail for reasons other than an unreadable page.
fn copy_pages(source: &dyn DiskFile, target: &dyn DiskFile, from: u64, length: usize) -> DiskResult<()> {
    let mut buffer = [0; PAGE_BYTES];
    for at in (0..length).step_by(PAGE_BYTES) {
        let position = from + at as u64;
        let (page, _) = buffer.split_at_mut(PAGE_BYTES.min(length - at));
        match source.read_at(position, page) {
            Ok(count) => {
                // The file may be shorter than the log's state says.
                page.get_mut(count..).unwrap_or_default().fill(0);
                target.write_at(position, &[page])?;
            }
            Err(error) if !error.implies_corruption() => return Err(error),
            Err(error) => {
                tracing::error!(position, %error, "cannot read a page that a truncation keeps, leaving zeros in its place")
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
