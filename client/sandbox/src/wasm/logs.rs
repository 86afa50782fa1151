//! Splits the guest's standard output and error into log lines, and keeps the line that best explains a failure.

use crate::host::Host;

/// The rest of a longer line is dropped.
const LINE_BYTES_MAX: usize = 2 << 10;

#[derive(Default)]
pub(super) struct Logs {
    /// The incomplete line of each stream.
    stdout: Vec<u8>,
    stderr: Vec<u8>,
    error: ErrorMessage,
}

impl Logs {
    pub(super) fn write_stdout(&mut self, bytes: &[u8], host: &mut Host) {
        split_lines(&mut self.stdout, bytes, |line| host.log(line));
    }

    pub(super) fn write_stderr(&mut self, bytes: &[u8], host: &mut Host) {
        split_lines(&mut self.stderr, bytes, |line| {
            host.log(line);
            self.error.observe(String::from_utf8_lossy(line).trim());
        });
    }

    /// Completes the incomplete lines.
    pub(super) fn flush(&mut self, host: &mut Host) {
        if !self.stdout.is_empty() {
            self.write_stdout(b"\n", host);
        }
        if !self.stderr.is_empty() {
            self.write_stderr(b"\n", host);
        }
    }

    pub(super) fn forget_error(&mut self) {
        self.error = ErrorMessage::default();
    }

    pub(super) fn error_message(&self) -> Option<&str> {
        Some(self.error.text.as_str()).filter(|text| !text.is_empty())
    }
}

fn split_lines(line: &mut Vec<u8>, bytes: &[u8], mut complete: impl FnMut(&[u8])) {
    for (index, piece) in bytes.split(|&byte| byte == b'\n').enumerate() {
        if index > 0 {
            complete(line);
            line.clear();
        }
        line.extend(piece.iter().take(LINE_BYTES_MAX - line.len()));
    }
}

/// The message of a Rust or Go panic, or else the last line of standard error.
#[derive(Default)]
struct ErrorMessage {
    text: String,
    /// The lines after a panic's message are a backtrace.
    is_panic: bool,
}

impl ErrorMessage {
    fn observe(&mut self, line: &str) {
        if !self.is_panic && !line.is_empty() {
            self.is_panic = line.contains(" panicked at ")
                || line.starts_with("panic: ")
                || line.starts_with("fatal error: ");
            line.clone_into(&mut self.text);
        } else if self.is_panic && self.text.ends_with(':') && self.text.len() < LINE_BYTES_MAX {
            // Since version 1.73, Rust prints the message on the line after the location.
            self.text = format!("{} {line}", self.text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(stderr: &str) -> String {
        let mut error = ErrorMessage::default();
        let mut line = Vec::new();
        for piece in stderr.as_bytes().chunks(7) {
            split_lines(&mut line, piece, |line| error.observe(str::from_utf8(line).unwrap()));
        }
        error.text
    }

    #[test]
    fn error_message_is_the_panic_or_else_the_last_line() {
        assert_eq!(message("first\nsecond\n\n"), "second");
        assert_eq!(message("noise\npanic: no id\n\ngoroutine 1 [running]:\nmain.main()\n"), "panic: no id");
        assert_eq!(
            message("thread 'main' panicked at src/main.rs:4:5:\nno id\nnote: run with a backtrace\n"),
            "thread 'main' panicked at src/main.rs:4:5: no id"
        );
        assert_eq!(message(&format!("{}\n", "x".repeat(5_000))).len(), LINE_BYTES_MAX);
    }
}
