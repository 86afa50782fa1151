//! The input of `produce`. Reading a file or terminal blocks, so a thread reads a few large blocks ahead of the sender.

use crate::{
    exit::Exit,
    failure::Failure,
    lines::{InputError, LineBlocks},
};
use bytes::Bytes;
use std::{
    fs::File,
    io::{self, IsTerminal, Read},
    path::Path,
    thread,
};
use tokio::sync::mpsc;

/// The size of one read.
const READ_BYTES: usize = 256 * 1024;
/// The maximum number of blocks read ahead.
const BLOCKS_AHEAD: usize = 4;

/// A stream of blocks of complete lines.
#[derive(Debug)]
pub(super) struct Input {
    blocks: mpsc::Receiver<Result<Bytes, InputError>>,
    /// Whether the input is a terminal.
    pub(super) is_interactive: bool,
    /// Whether this may take long enough to show progress.
    pub(super) shows_progress: bool,
    /// The input's size, if it is a regular file.
    pub(super) size_bytes: Option<u64>,
}

impl Input {
    /// Opens the file or standard input and starts the reader thread.
    pub(super) fn open(path: Option<&Path>, line_bytes_max: usize) -> Result<Self, Failure> {
        match path.filter(|path| *path != Path::new("-")) {
            Some(path) => {
                let (file, size_bytes) = open_file(path).map_err(|error| {
                    let message = format!("cannot read '{}': {error}", path.display());
                    Failure::new(Exit::Failed, message).advise("nothing was sent")
                })?;
                Ok(Self::start(file, line_bytes_max, size_bytes, false))
            }
            None => {
                let stdin = io::stdin();
                let is_interactive = stdin.is_terminal();
                Ok(Self::start(stdin, line_bytes_max, None, is_interactive))
            }
        }
    }

    fn start(
        input: impl Read + Send + 'static,
        line_bytes_max: usize,
        size_bytes: Option<u64>,
        is_interactive: bool,
    ) -> Self {
        let (sender, blocks) = mpsc::channel(BLOCKS_AHEAD);
        // A read cannot be interrupted. The thread exits with the process, or when it finds the channel closed.
        thread::spawn(move || read_blocks(input, line_bytes_max, &sender));
        Self { blocks, is_interactive, shows_progress: !is_interactive, size_bytes }
    }

    /// Returns the next block of complete lines, or `None` at the end of input. Cancel-safe.
    pub(super) async fn next_block(&mut self) -> Result<Option<Bytes>, InputError> {
        self.blocks.recv().await.transpose()
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the user's own file, named on the command line; no broker data"
)]
fn open_file(path: &Path) -> io::Result<(File, Option<u64>)> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    Ok((file, metadata.is_file().then_some(metadata.len())))
}

fn read_blocks(input: impl Read, line_bytes_max: usize, sender: &mpsc::Sender<Result<Bytes, InputError>>) {
    let mut blocks = LineBlocks::new(input, READ_BYTES, line_bytes_max);
    while let Some(block) = blocks.next_block().transpose() {
        if sender.blocking_send(block).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_is_read_in_blocks_until_its_end() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut file, b"a\n\nb").unwrap();
        let mut input = Input::open(Some(file.path()), 100).unwrap();
        assert_eq!(input.size_bytes, Some(4));
        assert_eq!(input.next_block().await.unwrap().unwrap(), "a\n\n");
        assert_eq!(input.next_block().await.unwrap().unwrap(), "b");
        assert!(input.next_block().await.unwrap().is_none());
    }

    #[test]
    fn unreadable_file_is_named_in_the_error() {
        let directory = tempfile::tempdir().unwrap();
        for path in [directory.path().join("missing"), directory.path().to_owned()] {
            let failure = Input::open(Some(&path), 100).unwrap_err();
            assert!(failure.message.contains(path.to_str().unwrap()), "{}", failure.message);
        }
    }
}
