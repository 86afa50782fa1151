//! A buffer of limited size for decoded JSON. A few bytes of a record can expand to any amount of text.

use std::io;

use serde::Serialize;

use crate::{Numbers, RecordError};

pub(crate) struct Output {
    bytes: Vec<u8>,
    limit: usize,
    numbers: Numbers,
    is_full: bool,
}

impl Output {
    pub(crate) fn new(limit: usize) -> Self {
        Self::with_numbers(limit, Numbers::Quoted)
    }

    pub(crate) fn with_numbers(limit: usize, numbers: Numbers) -> Self {
        Self { bytes: Vec::new(), limit, numbers, is_full: false }
    }

    /// Returns whether some text has exceeded the limit.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(crate) fn written(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn numbers(&self) -> Numbers {
        self.numbers
    }

    /// Appends a number whose form depends on [`Numbers`].
    pub(crate) fn number(&mut self, text: &str) -> Result<(), RecordError> {
        match self.numbers {
            Numbers::Quoted => self.value(text),
            Numbers::Bare => self.raw(text),
        }
    }

    /// Appends text that is already JSON.
    pub(crate) fn raw(&mut self, text: &str) -> Result<(), RecordError> {
        self.append(text.as_bytes())
    }

    /// Appends a value as compact JSON.
    pub(crate) fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), RecordError> {
        serde_json::to_writer(self, value).map_err(|error| RecordError::new(error.to_string()))
    }

    pub(crate) fn finish(self) -> Result<String, RecordError> {
        String::from_utf8(self.bytes).map_err(|error| RecordError::new(error.to_string()))
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), RecordError> {
        if bytes.len() > self.limit - self.bytes.len() {
            self.is_full = true;
            return Err(RecordError::new(format!("the decoded record is larger than {} bytes", self.limit)));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
