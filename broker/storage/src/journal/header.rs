//! The header of a journal file: which generation it holds, and where the previous generation ended. It is stored
//! twice, on two pages that persist independently, so that neither a torn write nor one corrupt page makes the file
//! unreadable. It is written and synced before the generation's first group.
//!
//! ```text
//! bytes  0..4   CRC-32 of 4..96      40..48  sequence of the first frame
//!        4..12  "CAIRNJNL"           48..56  CRC-32 of the frame before, 0
//!       12..16  format, 1            56..64  generation of the predecessor, 0: none
//!       16..24  generation           64..72  where the predecessor's groups ended, in bytes
//!       24..32  bytes of the file    72..80  the sequence that the predecessor had reached
//!       32..36  block size of groups 80..96  zero
//!       36..40  zero
//! ```
//!
//! A first sequence beyond the predecessor's means that a recovery found the frames in between corrupt, and reported
//! their loss.

use crate::decode::Cursor;

/// Each copy has its own page. A page is the unit that persists atomically.
pub(super) const PAGE_BYTES: usize = 4096;
/// Bytes before the first group, not yet rounded up to a block.
pub(super) const HEADER_PAGES_BYTES: usize = 2 * PAGE_BYTES;
/// The format that is written, and the newest that is read.
pub(super) const JOURNAL_FORMAT: u32 = 1;
const MAGIC: &[u8; 8] = b"CAIRNJNL";
const COVERED_BYTES: usize = 96;

/// Where a generation ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GenerationEnd {
    /// The generation, or 0 for none.
    pub(super) generation: u64,
    /// The file position after its last group.
    pub(super) position: u64,
    /// The sequence after its last frame.
    pub(super) sequence: u64,
    /// CRC of its last frame.
    pub(super) chain: u32,
}

/// The contents of a file header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) generation: u64,
    pub(super) file_bytes: u64,
    pub(super) block_bytes: u32,
    pub(super) first_sequence: u64,
    pub(super) predecessor: GenerationEnd,
}

/// The contents of one header page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderPage {
    /// All zeros: no header has been written.
    Blank,
    /// A valid header.
    Valid(FileHeader),
    /// Written by a newer version.
    Newer(u32),
    /// Neither blank nor valid.
    Damaged,
}

impl FileHeader {
    /// Writes both header pages to `out` and zeroes the rest.
    pub(super) fn encode(&self, out: &mut [u8]) {
        let mut page = Vec::with_capacity(COVERED_BYTES);
        page.extend_from_slice(&[0; 4]);
        page.extend_from_slice(MAGIC);
        page.extend_from_slice(&JOURNAL_FORMAT.to_le_bytes());
        page.extend_from_slice(&self.generation.to_le_bytes());
        page.extend_from_slice(&self.file_bytes.to_le_bytes());
        page.extend_from_slice(&self.block_bytes.to_le_bytes());
        page.extend_from_slice(&[0; 4]);
        page.extend_from_slice(&self.first_sequence.to_le_bytes());
        page.extend_from_slice(&u64::from(self.predecessor.chain).to_le_bytes());
        page.extend_from_slice(&self.predecessor.generation.to_le_bytes());
        page.extend_from_slice(&self.predecessor.position.to_le_bytes());
        page.extend_from_slice(&self.predecessor.sequence.to_le_bytes());
        page.resize(COVERED_BYTES, 0);
        let checksum = crc32fast::hash(page.get(4..).unwrap_or_default());
        out.fill(0);
        for copy in out.as_chunks_mut::<PAGE_BYTES>().0.iter_mut().take(2) {
            for (to, from) in copy.iter_mut().zip(checksum.to_le_bytes().iter().chain(page.iter().skip(4))) {
                *to = *from;
            }
        }
    }

    /// Reads one page.
    pub(super) fn decode(page: &[u8]) -> HeaderPage {
        if page.iter().all(|byte| *byte == 0) {
            return HeaderPage::Blank;
        }
        Self::decode_written(page).unwrap_or(HeaderPage::Damaged)
    }

    fn decode_written(page: &[u8]) -> Option<HeaderPage> {
        let mut from = Cursor::new(page.get(..COVERED_BYTES)?);
        let checksum = from.u32().ok()?;
        let rest_is_zero = page.get(COVERED_BYTES..)?.iter().all(|byte| *byte == 0);
        if checksum != crc32fast::hash(page.get(4..COVERED_BYTES)?) || !rest_is_zero {
            return None;
        }
        if &from.array::<8>().ok()? != MAGIC {
            return None;
        }
        let format = from.u32().ok()?;
        if format != JOURNAL_FORMAT {
            return Some(HeaderPage::Newer(format));
        }
        let generation = from.u64().ok()?;
        let file_bytes = from.u64().ok()?;
        let block_bytes = from.u32().ok()?;
        from.u32().ok()?;
        let first_sequence = from.u64().ok()?;
        let chain = u32::try_from(from.u64().ok()?).ok()?;
        let predecessor = GenerationEnd {
            generation: from.u64().ok()?,
            position: from.u64().ok()?,
            sequence: from.u64().ok()?,
            chain,
        };
        let is_valid = block_bytes.is_power_of_two()
            && block_bytes as usize >= PAGE_BYTES
            && block_bytes <= 1 << 24
            && generation > predecessor.generation
            && first_sequence >= predecessor.sequence;
        is_valid.then_some(HeaderPage::Valid(FileHeader {
            generation,
            file_bytes,
            block_bytes,
            first_sequence,
            predecessor,
        }))
    }

    /// The position of the first group.
    pub(super) fn data_start(&self) -> u64 {
        data_start(u64::from(self.block_bytes))
    }
}

/// Returns the position of the first group in a file with this block size.
pub(super) fn data_start(block_bytes: u64) -> u64 {
    (HEADER_PAGES_BYTES as u64).next_multiple_of(block_bytes)
}

/// Combines the two pages. Returns the valid one with the higher generation, and the byte position of a corrupt page. A
/// blank page next to a corrupt one means that the file was never used, because a header in use is on both pages.
pub(super) fn choose_header(pages: [HeaderPage; 2]) -> (HeaderPage, Option<u64>) {
    let damaged = pages.iter().position(|page| *page == HeaderPage::Damaged);
    let damaged_at = damaged.map(|page| (page * PAGE_BYTES) as u64);
    let rank = |page: &HeaderPage| match page {
        HeaderPage::Damaged => (0, 0),
        HeaderPage::Blank => (1, 0),
        HeaderPage::Valid(header) => (2, header.generation),
        HeaderPage::Newer(format) => (3, u64::from(*format)),
    };
    let [first, second] = pages;
    let best = if rank(&second) > rank(&first) { second } else { first };
    (best, damaged_at)
}
