//! The input of `produce`. Reading a file or terminal blocks, so a thread reads a few large blocks ahead of the sender.

use crate::support::{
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

/// How the input is divided into blocks, and the size limit of one record's input.
#[derive(Clone, Copy, Debug)]
pub(super) enum Framing {
    /// Each block holds complete lines.
    Lines(usize),
    /// The only block is the whole input.
    Whole(usize),
}

/// A stream of blocks.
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
    pub(super) fn open(path: Option<&Path>, framing: Framing) -> Result<Self, Failure> {
        match path.filter(|path| *path != Path::new("-")) {
            Some(path) => {
                let (file, size_bytes) = open_file(path).map_err(|error| {
                    let message = format!("cannot read '{}': {error}", path.display());
                    Failure::new(Exit::Failed, message).advise("nothing was sent")
                })?;
                Ok(Self::start(file, framing, size_bytes, false))
            }
            None => {
                let stdin = io::stdin();
                let is_interactive = stdin.is_terminal();
                Ok(Self::start(stdin, framing, None, is_interactive))
            }
        }
    }

    fn start(
        input: impl Read + Send + 'static,
        framing: Framing,
        size_bytes: Option<u64>,
        is_interactive: bool,
    ) -> Self {
        let (sender, blocks) = mpsc::channel(BLOCKS_AHEAD);
        // A read cannot be interrupted. The thread exits with the process, or when it finds the channel closed.
        thread::spawn(move || read_blocks(input, framing, &sender));
        Self { blocks, is_interactive, shows_progress: !is_interactive, size_bytes }
    }

    /// Returns the next block, or `None` at the end of input. Cancel-safe.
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

fn read_blocks(input: impl Read, framing: Framing, sender: &mpsc::Sender<Result<Bytes, InputError>>) {
    let mut blocks = match framing {
        Framing::Lines(bytes_max) => LineBlocks::new(input, READ_BYTES, bytes_max),
        Framing::Whole(bytes_max) => {
            // The channel is closed only if the command is already ending.
            let _ = sender.blocking_send(LineBlocks::new(input, READ_BYTES, bytes_max).whole());
            return;
        }
    };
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
        let mut input = Input::open(Some(file.path()), Framing::Lines(100)).unwrap();
        assert_eq!(input.size_bytes, Some(4));
        assert_eq!(input.next_block().await.unwrap().unwrap(), "a\n\n");
        assert_eq!(input.next_block().await.unwrap().unwrap(), "b");
        assert!(input.next_block().await.unwrap().is_none());
    }

    #[test]
    fn unreadable_file_is_named_in_the_error() {
        let directory = tempfile::tempdir().unwrap();
        for path in [directory.path().join("missing"), directory.path().to_owned()] {
            let failure = Input::open(Some(&path), Framing::Lines(100)).unwrap_err();
            assert!(failure.message.contains(path.to_str().unwrap()), "{}", failure.message);
        }
    }
}
