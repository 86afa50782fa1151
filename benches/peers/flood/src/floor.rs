//! The floor: group commit and nothing else. Its rate shows what the sockets and the disk allow one thread that syncs
//! before it acknowledges. It finds the boundaries of requests, but keeps no index and verifies no checksum.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{Read, Write, stdout},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use anyhow::{Context, Result};
use rustix::{
    buffer::spare_capacity,
    event::epoll::{self, CreateFlags, EventData, EventFlags},
};

use crate::kafka::produce_response;

/// Direct I/O needs addresses, offsets and lengths that are multiples of this.
const ALIGNMENT: usize = 4096;
const GROUP_BYTES: usize = 32 << 20;
const RING_BYTES: usize = 8 * GROUP_BYTES;
/// The most that one client adds to a commit group.
const CLIENT_BYTES: usize = 1 << 20;
/// The listener's key in the poller. Clients have higher ones.
const LISTENER: u64 = 0;

/// A file that is overwritten in a circle. All its blocks exist, so a sync has no file system metadata to commit.
struct Ring {
    file: File,
    position: usize,
}

impl Ring {
    fn create(path: &Path, filler: &[u8]) -> Result<Self> {
        let file = File::options().write(true).create_new(true).custom_flags(libc::O_DIRECT).open(path)?;
        let mut ring = Self { file, position: 0 };
        for _ in 0..RING_BYTES / filler.len() {
            ring.commit(filler)?;
        }
        Ok(ring)
    }

    fn commit(&mut self, blocks: &[u8]) -> Result<()> {
        let start = if self.position + blocks.len() <= RING_BYTES { self.position } else { 0 };
        self.position = start + blocks.len();
        self.file.write_all_at(blocks, start as u64)?;
        Ok(self.file.sync_data()?)
    }
}

/// Follows a stream of frames that each begin with a 32-bit length.
#[derive(Default)]
struct FrameCounter {
    prefix_bytes: u8,
    /// The length read so far. After the prefix, the bytes that the frame still lacks.
    remaining: usize,
}

impl FrameCounter {
    /// Returns the number of frames that end in `input`.
    fn count(&mut self, mut input: &[u8]) -> usize {
        let mut frames = 0;
        loop {
            while self.prefix_bytes < 4 {
                let Some(byte) = input.split_off_first() else { return frames };
                self.remaining = self.remaining << 8 | usize::from(*byte);
                self.prefix_bytes += 1;
            }
            if input.split_off(..self.remaining).is_none() {
                self.remaining -= input.len();
                return frames;
            }
            *self = Self::default();
            frames += 1;
        }
    }
}

#[derive(Default)]
struct Clients {
    by_key: BTreeMap<u64, (TcpStream, FrameCounter)>,
    /// The clients in the open commit group, each with its number of complete requests.
    waiting: Vec<(u64, usize)>,
    output: Vec<u8>,
}

impl Clients {
    /// Reads from a ready client into `space`, and returns the byte count. Drops a client that has disconnected.
    fn read(&mut self, key: u64, space: &mut [u8]) -> usize {
        let Some((socket, frames)) = self.by_key.get_mut(&key) else { return 0 };
        let Ok(count @ 1..) = socket.read(space) else {
            self.by_key.remove(&key);
            return 0;
        };
        self.waiting.push((key, frames.count(space.split_at(count).0)));
        count
    }

    fn acknowledge(&mut self, response: &[u8]) {
        for (key, requests) in self.waiting.drain(..) {
            self.output.clear();
            (0..requests).for_each(|_| self.output.extend_from_slice(response));
            if self.by_key.get_mut(&key).is_some_and(|(socket, _)| socket.write_all(&self.output).is_err()) {
                self.by_key.remove(&key);
            }
        }
    }
}

/// Prints the port, and serves until the process is killed.
pub(crate) fn serve(path: &Path) -> Result<()> {
    // Not zeros, which a virtual disk may store as a hole.
    let mut memory = vec![0xff_u8; GROUP_BYTES + ALIGNMENT];
    let start = memory.as_ptr().align_offset(ALIGNMENT);
    let group = memory.get_mut(start..start + GROUP_BYTES).context("cannot align the buffer")?;
    let mut ring = Ring::create(path, group).with_context(|| format!("cannot create {}", path.display()))?;

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let poller = epoll::create(CreateFlags::CLOEXEC)?;
    epoll::add(&poller, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    writeln!(stdout(), "{}", listener.local_addr()?.port())?;

    let response = produce_response(0)?;
    let mut clients = Clients::default();
    let mut last_key = LISTENER;
    let mut events = Vec::with_capacity(1024);
    loop {
        rustix::io::retry_on_intr(|| epoll::wait(&poller, spare_capacity(&mut events), None))?;
        let mut length = 0;
        for key in events.drain(..).map(|event| event.data.u64()) {
            if key == LISTENER {
                let (socket, _) = listener.accept()?;
                socket.set_nodelay(true)?;
                last_key += 1;
                epoll::add(&poller, &socket, EventData::new_u64(last_key), EventFlags::IN)?;
                clients.by_key.insert(last_key, (socket, FrameCounter::default()));
            } else if let Some(space) = group.get_mut(length..length + CLIENT_BYTES) {
                length += clients.read(key, space);
            }
        }
        if length > 0 {
            ring.commit(group.split_at(length.next_multiple_of(ALIGNMENT)).0)?;
            clients.acknowledge(&response);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_counts_with_its_last_byte_at_any_read_size() {
        let frame = [&300_u32.to_be_bytes()[..], &[7; 300]].concat();
        let stream = frame.repeat(3);
        for size in 1..=stream.len() {
            let mut counter = FrameCounter::default();
            let mut bytes = 0;
            let mut frames = 0;
            for chunk in stream.chunks(size) {
                bytes += chunk.len();
                frames += counter.count(chunk);
                assert_eq!(frames, bytes / frame.len());
            }
        }
    }
}
