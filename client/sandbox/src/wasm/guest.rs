//! The host's state for one instance, and checked access to the instance's memory.

use super::{limiter::Limiter, logs::Logs};
use crate::host::Host;
use wasmi::{Caller, Error, Extern};

/// Selects a schema in the registry.
#[derive(PartialEq)]
pub(super) enum Lookup {
    Id(i32),
    /// A subject and a version, which is -1 for the latest.
    Version(String, i32),
}

pub(super) struct Guest {
    pub(super) host: Host,
    pub(super) limiter: Limiter,
    pub(super) logs: Logs,
    /// The offset and timestamp of the record that the guest has yet to read.
    pub(super) unread: Option<(i64, i64)>,
    /// The current record's key, value and headers, encoded.
    pub(super) payload: Vec<u8>,
    /// The lookup and its encoded result, between the guest's calls for a schema's length and for its bytes.
    pub(super) measured_schema: Option<(Lookup, Vec<u8>)>,
    /// The registry's last rejection during the current record. The guest receives only an error code.
    pub(super) registry_rejection: Option<String>,
    memory: Option<wasmi::Memory>,
}

impl Guest {
    pub(super) fn new(host: Host, memory_bytes: u64) -> Self {
        Self {
            host,
            limiter: Limiter::new(memory_bytes),
            logs: Logs::default(),
            unread: None,
            payload: Vec::new(),
            measured_schema: None,
            registry_rejection: None,
            memory: None,
        }
    }

    /// Writes the current record's last log lines, and forgets its errors.
    pub(super) fn end_record(&mut self) {
        self.logs.flush(&mut self.host);
        self.logs.forget_error();
        self.limiter.has_denied_memory = false;
        self.registry_rejection = None;
    }
}

/// Returns the memory and the state of the instance that called a host function.
pub(super) fn split<'a>(caller: &'a mut Caller<'_, Guest>) -> Result<(Memory<'a>, &'a mut Guest), Error> {
    let memory = caller.data().memory.or_else(|| caller.get_export("memory").and_then(Extern::into_memory));
    let memory = memory.ok_or_else(|| Error::new("the module exports no memory"))?;
    let (bytes, guest) = memory.data_and_store_mut(caller);
    guest.memory = Some(memory);
    Ok((Memory(bytes), guest))
}

/// Converts a length for the guest.
pub(super) fn length(bytes: usize) -> Result<i32, Error> {
    i32::try_from(bytes)
        .map_err(|error| Error::new(format!("cannot pass {bytes} bytes to the module: {error}")))
}

/// An instance's linear memory. An access outside it returns an error, which traps the guest.
pub(super) struct Memory<'a>(&'a mut [u8]);

impl Memory<'_> {
    pub(super) fn get(&self, pointer: u32, length: usize) -> Result<&[u8], Error> {
        let bytes = self.0.get(pointer as usize..).and_then(|rest| rest.get(..length));
        bytes.ok_or_else(|| out_of_bounds(pointer, length))
    }

    pub(super) fn get_mut(&mut self, pointer: u32, length: usize) -> Result<&mut [u8], Error> {
        let bytes = self.0.get_mut(pointer as usize..).and_then(|rest| rest.get_mut(..length));
        bytes.ok_or_else(|| out_of_bounds(pointer, length))
    }

    /// Returns `count` structures of `BYTES` bytes each.
    pub(super) fn array<const BYTES: usize>(
        &self,
        pointer: u32,
        count: u32,
    ) -> Result<&[[u8; BYTES]], Error> {
        Ok(self.get(pointer, (count as usize).saturating_mul(BYTES))?.as_chunks().0)
    }

    #[inline]
    pub(super) fn put(&mut self, pointer: u32, bytes: &[u8]) -> Result<(), Error> {
        self.get_mut(pointer, bytes.len())?.copy_from_slice(bytes);
        Ok(())
    }

    /// Copies `bytes` to the start of the guest's buffer, and returns their length.
    pub(super) fn fill(&mut self, pointer: u32, capacity: u32, bytes: &[u8]) -> Result<i32, Error> {
        let start = self.get_mut(pointer, capacity as usize)?.get_mut(..bytes.len()).ok_or_else(|| {
            Error::new(format!("the module passed a buffer of {capacity} bytes for {} bytes", bytes.len()))
        })?;
        start.copy_from_slice(bytes);
        length(bytes.len())
    }
}

#[cold]
fn out_of_bounds(pointer: u32, length: usize) -> Error {
    Error::new(format!("the module passed {length} bytes at address {pointer}, which are outside its memory"))
}
