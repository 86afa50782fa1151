//! One pipelined connection of the generator, for any protocol whose responses arrive in request order.

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
    mem::MaybeUninit,
    net::{Ipv4Addr, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use socket2::SockRef;

use crate::options::Options;

/// A server that is silent for this long fails the run.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A message from the server, with its length in bytes. The length may exceed the bytes received so far.
#[derive(Debug, PartialEq)]
pub(crate) enum Frame {
    Response(usize),
    Unsolicited(usize),
}

pub(crate) trait Protocol: Sized {
    /// Encodes all requests of the connection with this index.
    fn new(options: &Options, connection: usize) -> Result<Self>;

    /// Runs once, while the socket is still blocking.
    fn handshake(&self, _socket: &TcpStream) -> Result<()> {
        Ok(())
    }

    /// The request with this sequence number.
    fn request(&self, sequence: usize) -> &[u8];

    /// Checks the frame at the start of `input`. Returns `None` if it needs more bytes, and fails if the server reports
    /// an error.
    fn check(input: &[u8]) -> Result<Option<Frame>>;
}

pub(crate) struct Connection<P> {
    pub(crate) socket: TcpStream,
    /// The number of successful responses.
    pub(crate) completed: usize,
    protocol: P,
    window: usize,
    /// The number of requests that may still start.
    budget: usize,
    /// The start time of each request in flight, oldest first.
    in_flight: VecDeque<Instant>,
    /// The bytes of the newest request that the socket has not accepted yet.
    unsent: usize,
    /// Received bytes that are too few to check.
    input: Vec<u8>,
    /// A checked frame, and the number of its bytes that are still to be dropped.
    current: Option<(Frame, usize)>,
}

impl<P: Protocol> Connection<P> {
    pub(crate) fn open(options: &Options, index: usize, port: u16) -> Result<Self> {
        let protocol = P::new(options, index)?;
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .with_context(|| format!("cannot connect to port {port}"))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        protocol.handshake(&socket).context("the handshake failed")?;
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            completed: 0,
            protocol,
            window: options.in_flight,
            budget: options.requests,
            in_flight: VecDeque::new(),
            unsent: 0,
            input: Vec::new(),
            current: None,
        })
    }

    /// Starts no further requests.
    pub(crate) fn stop(&mut self) {
        self.budget = 0;
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.budget == 0 && self.in_flight.is_empty()
    }

    /// Whether a request is waiting for space in the socket's buffer.
    pub(crate) fn is_blocked(&self) -> bool {
        self.unsent > 0
    }

    /// Sends until the window or the socket is full. Each request has its own system call, as in Kafka's clients.
    pub(crate) fn send(&mut self) -> Result<()> {
        while self.is_blocked() || self.start_request() {
            let request = self.protocol.request(self.completed + self.in_flight.len() - 1);
            let (_, rest) = request.split_at(request.len() - self.unsent);
            match transferred(self.socket.write(rest))? {
                0 => break,
                count => self.unsent -= count,
            }
        }
        Ok(())
    }

    fn start_request(&mut self) -> bool {
        let may_start = self.budget > 0 && self.in_flight.len() < self.window;
        if may_start {
            self.budget -= 1;
            self.unsent = self.protocol.request(self.completed + self.in_flight.len()).len();
            self.in_flight.push_back(Instant::now());
        }
        may_start
    }

    /// Reads once, and calls `record` with the latency and the length of each response that this completes.
    pub(crate) fn receive(
        &mut self,
        sink: &mut [MaybeUninit<u8>],
        mut record: impl FnMut(Duration, usize),
    ) -> Result<()> {
        if let Some((_, remaining)) = &mut self.current {
            // With MSG_TRUNC, Linux frees TCP data and leaves the buffer untouched.
            let (sink, _) = sink.split_at_mut(sink.len().min(*remaining));
            *remaining -= transferred(SockRef::from(&self.socket).recv_with_flags(sink, libc::MSG_TRUNC))?;
        } else {
            let mut buffer = [0; 1024];
            let count = transferred(self.socket.read(&mut buffer))?;
            self.input.extend_from_slice(buffer.split_at(count).0);
        }
        while let Some(frame) = self.next_complete_frame()? {
            if let Frame::Response(length) = frame {
                record(self.in_flight.pop_front().context("a response has no request")?.elapsed(), length);
                self.completed += 1;
            }
        }
        Ok(())
    }

    fn next_complete_frame(&mut self) -> Result<Option<Frame>> {
        if self.current.is_none()
            && let Some(frame) = P::check(&self.input)?
        {
            let (Frame::Response(length) | Frame::Unsolicited(length)) = frame;
            let buffered = length.min(self.input.len());
            self.input.drain(..buffered);
            self.current = Some((frame, length - buffered));
        }
        Ok(self.current.take_if(|(_, remaining)| *remaining == 0).map(|(frame, _)| frame))
    }
}

/// The byte count of a non-blocking read or write, or 0 if the call would block.
fn transferred(result: io::Result<usize>) -> Result<usize> {
    match result {
        Ok(0) => bail!("the server closed the connection"),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        result => Ok(result?),
    }
}
