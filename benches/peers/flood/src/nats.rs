//! Publishing to NATS JetStream. A message names a reply subject, on which the stream acknowledges it.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use anyhow::{Result, bail, ensure};

use crate::{
    connection::{Frame, Protocol},
    options::Options,
};

pub(crate) struct Publish {
    inbox: String,
    request: String,
}

impl Protocol for Publish {
    fn new(options: &Options, connection: usize) -> Result<Self> {
        let inbox = format!("_INBOX.{}.{connection}", std::process::id());
        let subject = format!("{}.{}", options.topic, options.partition(connection));
        let payload = "x".repeat(options.records * options.record_bytes);
        Ok(Self { request: format!("PUB {subject} {inbox} {}\r\n{payload}\r\n", payload.len()), inbox })
    }

    fn handshake(&self, mut socket: &TcpStream) -> Result<()> {
        // With `no_responders`, the server reports a subject that has no stream.
        let settings = r#"{"verbose":false,"pedantic":false,"headers":true,"no_responders":true}"#;
        socket.write_all(format!("CONNECT {settings}\r\nSUB {} 1\r\nPING\r\n", self.inbox).as_bytes())?;
        // A larger buffer could consume bytes after the PONG.
        for line in BufReader::with_capacity(1, socket).lines() {
            match line?.as_str() {
                "PONG" => return Ok(()),
                line => ensure!(line.starts_with("INFO "), "the server sent {line}"),
            }
        }
        bail!("the server closed the connection")
    }

    fn request(&self, _sequence: usize) -> &[u8] {
        self.request.as_bytes()
    }

    fn check(input: &[u8]) -> Result<Option<Frame>> {
        let mut lines = input.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let Some(header) = lines.next() else { return Ok(None) };
        // The server tolerates unanswered pings for minutes, which is longer than a measurement.
        if header.starts_with(b"PING") || header.starts_with(b"INFO ") {
            return Ok(Some(Frame::Unsolicited(header.len())));
        }
        ensure!(header.starts_with(b"MSG "), "the server sent {}", input.escape_ascii());
        let Some(json) = lines.next().map(str::from_utf8).transpose()? else { return Ok(None) };
        ensure!(json.contains(r#""seq":"#) && !json.contains(r#""error":"#), "the stream returned {json}");
        Ok(Some(Frame::Response(header.len() + json.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_acknowledgement_is_a_response() {
        let message = b"MSG i 1 22\r\n{\"stream\":\"s\",\"seq\":1}\r\n";
        for length in 0..message.len() {
            assert_eq!(Publish::check(&message[..length]).unwrap(), None);
        }
        assert_eq!(Publish::check(message).unwrap(), Some(Frame::Response(message.len())));
        assert_eq!(Publish::check(b"PING\r\nMSG").unwrap(), Some(Frame::Unsolicited(6)));
        for error in ["MSG i 1 20\r\n{\"error\":{},\"seq\":0}\r\n", "HMSG i 1 16 16\r\n", "-ERR 'x'\r\n"] {
            assert!(Publish::check(error.as_bytes()).is_err(), "{error}");
        }
    }
}
