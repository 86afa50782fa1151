//! Logs why a stream reconnects, without repeating the warning for every attempt while a broker is down.

/// The failures of one stream since it last worked.
#[derive(Debug, Default)]
pub(crate) struct ReconnectLog {
    last_reason: Option<String>,
}

impl ReconnectLog {
    /// Logs a warning for a new reason, and a debug event for a repeated one.
    pub(crate) fn failed(&mut self, stream: &str, reason: &str) {
        if self.last_reason.as_deref() == Some(reason) {
            tracing::debug!("{stream} stream failed again: {reason}");
        } else {
            tracing::warn!("{stream} stream failed, reconnecting: {reason}");
            self.last_reason = Some(reason.to_owned());
        }
    }

    /// Records that the stream delivered a message.
    pub(crate) fn recovered(&mut self) {
        self.last_reason = None;
    }
}
