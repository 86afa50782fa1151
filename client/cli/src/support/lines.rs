//! Splits binary input into lines with bounded memory. Input is read in large blocks, and each line is a slice of its
//! block. Only the incomplete line at the end of a block is ever copied.
//!
//! A line ends at `\n`, which is removed; `\r` is kept. Bytes after the last `\n`, if any, form a final line.

use bytes::{Bytes, BytesMut};
use std::io::{self, Read};

/// Why the input ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InputError {
    /// The next line exceeds the length limit.
    #[error("the line is longer than {line_bytes_max} bytes")]
    LineTooLong {
        /// The limit, without the newline.
        line_bytes_max: usize,
    },
    /// The input is to be one record, and exceeds the size limit.
    #[error("the input is larger than {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The input cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
}

/// Whether a line is text with a carriage return in it. Binary encodings nearly always have other control characters too.
pub(crate) fn has_cr_endings(line: &[u8]) -> bool {
    line.contains(&b'\r') && line.iter().all(|byte| !byte.is_ascii_control() || matches!(byte, b'\t' | b'\r'))
}

/// Reads blocks of complete lines.
#[derive(Debug)]
pub(crate) struct LineBlocks<R> {
    input: R,
    /// The start of a line that has been read but not yet returned.
    partial: BytesMut,
    read_bytes: usize,
    line_bytes_max: usize,
    ended: bool,
}

impl<R: Read> LineBlocks<R> {
    /// `read_bytes` is the size of one read, and `line_bytes_max` the maximum line length.
    pub(crate) fn new(input: R, read_bytes: usize, line_bytes_max: usize) -> Self {
        assert!(read_bytes > 0, "a zero-length read would look like the end of input");
        Self { input, partial: BytesMut::new(), read_bytes, line_bytes_max, ended: false }
    }

    /// Returns a block as soon as a line is complete, or `None` at the end of input. Only the last block may lack a final
    /// newline. An overlong line is reported after all lines before it have been returned, and ends the input.
    pub(crate) fn next_block(&mut self) -> Result<Option<Bytes>, InputError> {
        while !self.ended {
            let old_length = self.partial.len();
            if old_length > self.line_bytes_max {
                self.ended = true;
                return Err(InputError::LineTooLong { line_bytes_max: self.line_bytes_max });
            }
            let count = self.fill()?;
            if count == 0 {
                self.ended = true;
                let rest = self.partial.split().freeze();
                return Ok(Some(rest).filter(|rest| !rest.is_empty()));
            }
            if let Some(block) = self.split_lines(old_length) {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    /// Takes the complete lines, if a newline is at or after `from`.
    fn split_lines(&mut self, from: usize) -> Option<Bytes> {
        let at = self.partial.get(from..)?.iter().rposition(|byte| *byte == b'\n')?;
        Some(self.partial.split_to(from + at + 1).freeze())
    }

    /// Returns all input as one block, which may be empty.
    pub(crate) fn whole(mut self) -> Result<Bytes, InputError> {
        while self.fill()? > 0 {
            if self.partial.len() > self.line_bytes_max {
                return Err(InputError::TooLarge { bytes_max: self.line_bytes_max });
            }
        }
        Ok(self.partial.freeze())
    }

    fn fill(&mut self) -> Result<usize, InputError> {
        let old_length = self.partial.len();
        // Fill the block's spare capacity before allocating another, so that slow input allocates few blocks.
        let room = self.partial.capacity() - old_length;
        let want =
            if room >= self.read_bytes.min(4096) { room.min(self.read_bytes) } else { self.read_bytes };
        self.partial.resize(old_length + want, 0);
        let into = self.partial.get_mut(old_length..).unwrap_or_default();
        let result = loop {
            match self.input.read(into) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        let count = *result.as_ref().unwrap_or(&0);
        assert!(count <= want, "read returned more bytes than requested");
        self.partial.truncate(old_length + count);
        if result.is_err() {
            self.ended = true;
        }
        Ok(result?)
    }
}

/// The lines of a block, each a slice of it.
#[derive(Debug)]
pub(crate) struct Lines {
    rest: Bytes,
    line_bytes_max: usize,
    failed: bool,
}

impl Lines {
    /// Iterates over a block from [`LineBlocks`].
    pub(crate) fn new(block: Bytes, line_bytes_max: usize) -> Self {
        Self { rest: block, line_bytes_max, failed: false }
    }

    /// Returns whether all lines have been returned.
    pub(crate) fn is_finished(&self) -> bool {
        self.rest.is_empty()
    }
}

impl Iterator for Lines {
    type Item = Result<Bytes, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() || self.failed {
            return None;
        }
        let end = self.rest.iter().position(|byte| *byte == b'\n');
        let mut line = self.rest.split_to(end.map_or(self.rest.len(), |end| end + 1));
        line.truncate(end.unwrap_or(line.len()));
        if line.len() > self.line_bytes_max {
            self.failed = true;
            return Some(Err(InputError::LineTooLong { line_bytes_max: self.line_bytes_max }));
        }
        Some(Ok(line))
    }
}

#[cfg(test)]
mod tests;
