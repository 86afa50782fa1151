//! Runs a WebAssembly module that uses Redpanda's transform ABI. The guest loops in `_start`, and blocks in the host's
//! `read_batch_header` between records.

mod encoding;
mod guest;
mod limiter;
mod logs;
mod schemas;
#[cfg(test)]
mod tests;
mod transform;
mod wasi;

use crate::{Limits, Spec, host::Host};
use guest::Guest;
use wasmi::{
    Config, CustomFuelCosts, ExternType, Linker, Module, Store, TrapCode,
    errors::{ErrorKind, LinkerError},
};

/// The guest's calls use the interpreter's heap, which these limits bound. They are high enough for recursive parsers.
const CALL_DEPTH_MAX: usize = 50_000;
const VALUE_STACK_BYTES_MAX: usize = 16 << 20;
const PAGE_BYTES: u64 = 64 << 10;

/// A validated module, from which the child makes one instance at a time.
pub(crate) struct Engine {
    module: Module,
    linker: Linker<Guest>,
    limits: Limits,
}

impl Engine {
    /// Validates the module. Its functions are translated at their first call, which keeps startup short.
    pub(crate) fn new(module: &[u8], spec: &Spec) -> Result<Self, String> {
        if !module.starts_with(b"\0asm") {
            return Err("the file is not a WebAssembly module: use the compiler's .wasm file".to_owned());
        }
        let engine = wasmi::Engine::new(&config());
        let module =
            Module::new(&engine, module).map_err(|error| format!("the module is invalid: {error}"))?;
        check_interface(&module, spec.limits)?;
        let mut linker = Linker::new(&engine);
        wasi::define(&mut linker, &module, spec)
            .and_then(|()| transform::define(&mut linker, spec))
            .and_then(|()| schemas::define(&mut linker))
            .map_err(|error| format!("cannot define the module's imports: {error}"))?;
        Ok(Self { module, linker, limits: spec.limits })
    }

    /// Runs a new instance until it fails. Returns the host and the reason.
    pub(crate) fn run(&self, host: Host) -> (Host, String) {
        let mut store = Store::new(self.module.engine(), Guest::new(host, self.limits.memory_bytes));
        store.limiter(|guest| &mut guest.limiter);
        let result = self.start(&mut store);
        let mut guest = store.into_data();
        guest.logs.flush(&mut guest.host);
        let mut reason = match result {
            Ok(()) => "the module returned from `_start` instead of reading the next record".to_owned(),
            Err(error) => self.describe(&error),
        };
        if guest.limiter.has_denied_memory {
            reason = format!("the module exceeded its memory limit of {} bytes", self.limits.memory_bytes);
        } else if let Some(message) = guest.logs.error_message() {
            reason = format!("{reason}: {message}");
        }
        if let Some(rejection) = guest.registry_rejection {
            reason = format!("{reason} ({rejection})");
        }
        (guest.host, reason)
    }

    fn start(&self, store: &mut Store<Guest>) -> Result<(), wasmi::Error> {
        // A low limit for records must not keep a language's runtime from starting.
        store.set_fuel(self.limits.fuel.max(Limits::default().fuel))?;
        let instance = self.linker.instantiate_and_start(&mut *store, &self.module)?;
        instance.get_typed_func::<(), ()>(&*store, "_start")?.call(store, ())
    }

    fn describe(&self, error: &wasmi::Error) -> String {
        match (error.as_trap_code(), error.kind()) {
            (Some(TrapCode::OutOfFuel), _) => {
                format!("the module exceeded its fuel limit of {}", self.limits.fuel)
            }
            (Some(TrapCode::UnreachableCodeReached), _) => "the module aborted".to_owned(),
            (Some(trap), _) => format!("the module trapped: {trap}"),
            (_, ErrorKind::I32ExitStatus(status)) => format!("the module exited with status {status}"),
            (_, ErrorKind::Message(message)) => message.to_string(),
            (_, ErrorKind::Linker(LinkerError::MissingDefinition { name, .. })) => format!(
                "the module imports {}.{}, which Cairn does not provide: build it for WASI preview 1 and \
                 version 2 of the transform ABI",
                name.module(),
                name.name()
            ),
            _ => format!("the module cannot run: {error}"),
        }
    }
}

fn config() -> Config {
    // Translation is free, so that a record's fuel does not depend on the records before it.
    let costs = CustomFuelCosts {
        bytes_copied_per_fuel: 64,
        fuel_per_bytes_translated: 0,
        fuel_per_bytes_validated: 0,
    };
    let mut config = Config::default();
    config.consume_fuel(true).fuel_cost(costs).ignore_custom_sections(true).wasm_multi_memory(false);
    config.set_max_recursion_depth(CALL_DEPTH_MAX).set_max_stack_height(VALUE_STACK_BYTES_MAX);
    config
}

fn check_interface(module: &Module, limits: Limits) -> Result<(), String> {
    let (Some(ExternType::Func(_)), Some(ExternType::Memory(memory))) =
        (module.get_export("_start"), module.get_export("memory"))
    else {
        return Err(
            "the module must export `_start` and `memory`: build it as a program for WASI preview 1".into()
        );
    };
    if !module.imports().any(|import| import.module() == transform::MODULE) {
        return Err(format!("the module reads no records: it imports nothing from `{}`", transform::MODULE));
    }
    let initial_bytes = memory.minimum().saturating_mul(PAGE_BYTES);
    if initial_bytes > limits.memory_bytes {
        return Err(format!(
            "the module starts with {initial_bytes} bytes of memory, and its limit is {}: raise the memory limit",
            limits.memory_bytes
        ));
    }
    Ok(())
}
