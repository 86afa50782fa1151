//! The child process: it limits its own resources, runs the engine on one thread and the watchdog on another.
//!
//! The memory limit is `RLIMIT_DATA` on top of what the child has mapped at startup, which includes 64 MiB of allocator
//! arenas. macOS does not enforce it. A failed heartbeat reveals a dead parent, because Linux's parent-death signal follows
//! a thread and macOS has none.
//!
//! The child runs as the worker's user, without a system call filter.

use crate::{
    host::{Host, Inbox},
    jq,
    outbox::Outbox,
    protocol::{self, Start},
    spec::{Code, Spec},
    wasm,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    env,
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    panic, process,
    sync::Arc,
    thread,
};

/// The engine's smallest stack. An explicit size makes the depth of recursion independent of the worker's `ulimit`.
const STACK_BYTES_MIN: usize = 16 << 20;
/// The stack for one level of a jq expression. jaq compiles and runs it recursively, with up to 25 KiB in an unoptimized build.
const STACK_BYTES_PER_LEVEL: usize = 32 << 10;

/// Never returns if a [`Sandbox`](crate::Sandbox) started this process. Call it first in `main`.
pub fn serve_if_child() {
    let Some(version) = env::var_os(protocol::VARIABLE) else { return };
    if version != protocol::VERSION {
        exit("the program on disk is from another release; restart the worker");
    }
    // The standard handles would add their own buffers.
    match (io::stdin().as_fd().try_clone_to_owned(), io::stdout().as_fd().try_clone_to_owned()) {
        (Ok(input), Ok(output)) => serve(input.into(), output.into()),
        (Err(error), _) | (_, Err(error)) => exit(&format!("cannot open the pipes: {error}")),
    }
}

/// Exits for a reason that is not the function's fault.
fn exit(reason: &str) -> ! {
    // The parent reports the exit code if this write fails.
    let _ = writeln!(io::stderr(), "{reason}");
    process::exit(2)
}

pub(crate) fn serve(input: File, output: File) -> ! {
    // The parent reads standard error only after the exit, so the message must fit into the pipe.
    panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or("panic");
        let _ = writeln!(io::stderr(), "{}", protocol::text(message.as_bytes()));
        process::abort();
    }));
    set_name();
    let outbox = Arc::new(Outbox::new(output));
    let mut inbox = Inbox::new(input, outbox.clone());
    let Ok(start) = Start::parse(inbox.frame().1) else { exit("the first frame is malformed") };
    let time = start.spec.limits.time;
    let host = Host::new(inbox, outbox.clone(), &start);
    let shared = outbox.clone();
    let builder = thread::Builder::new().name("function".into()).stack_size(stack_bytes(&start.spec.code));
    let engine = builder.spawn(move || {
        if let Err(error) = confine(&start.spec) {
            exit(&format!("cannot set the resource limits: {error}"));
        }
        let Err(reason) = run(&start, host, &shared);
        shared.exit_invalid(&reason);
    });
    match engine {
        Ok(_) => outbox.watch(time),
        Err(error) => exit(&format!("cannot start a thread: {error}")),
    }
}

/// Returns a stack size that fits the highest tree that a broker's check accepts. Endless recursion fills the stack, which the
/// memory limit does not count, so only a long expression gets a large one: each level takes at least one byte of the source.
fn stack_bytes(code: &Code) -> usize {
    let Code::Jq(code) = code else { return STACK_BYTES_MIN };
    let longest = code.key.iter().chain(&code.route).map(String::len).fold(code.expression.len(), usize::max);
    STACK_BYTES_MIN.max(longest.min(cairn_jq::parse::HEIGHT_MAX) * STACK_BYTES_PER_LEVEL)
}

/// Names the process for `top` and the kernel's log. Linux would call it `exe`, after the path that started it.
#[expect(clippy::disallowed_methods, reason = "a kernel setting; no broker data")]
fn set_name() {
    // Other systems have no such file, and need none.
    let _ = std::fs::write("/proc/self/comm", "cairn-sandbox");
}

/// Returns only if the code cannot start.
fn run(start: &Start, mut host: Host, outbox: &Outbox) -> Result<!, String> {
    match &start.spec.code {
        Code::Jq(code) => {
            let mut engine = jq::Engine::new(code, start, &mut host, outbox)?;
            loop {
                let input = host.next();
                if let Err(reason) = engine.process(&input, &mut host) {
                    host.fail(&reason);
                }
            }
        }
        Code::Wasm(module) => {
            let engine = wasm::Engine::new(module, &start.spec)?;
            loop {
                let reason;
                (host, reason) = engine.run(host);
                host.instance_ended(&reason);
            }
        }
    }
}

/// Limits memory, and prevents core dumps and new file descriptors.
fn confine(spec: &Spec) -> io::Result<()> {
    if cfg!(target_os = "linux") {
        let memory = match spec.code {
            Code::Jq(_) => spec.limits.memory_bytes,
            // The engine limits the module's memory itself. Growing that memory copies it, and the code needs room too.
            Code::Wasm(_) => spec.limits.memory_bytes.saturating_mul(4).saturating_add(256 << 20),
        };
        lower(Resource::Data, data_bytes().saturating_add(memory))?;
    }
    lower(Resource::Core, 0)?;
    lower(Resource::Nofile, 0)
}

fn lower(resource: Resource, limit: u64) -> io::Result<()> {
    let limit = Some(getrlimit(resource).current.map_or(limit, |current| current.min(limit)));
    Ok(setrlimit(resource, Rlimit { current: limit, maximum: limit })?)
}

/// Returns the writable memory that the process has mapped so far: mainly the stacks and the allocator's first arenas.
#[expect(clippy::disallowed_methods, reason = "the kernel's statistics; no broker data")]
fn data_bytes() -> u64 {
    let statistics = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statistics.split(' ').nth(5).and_then(|pages| pages.parse::<u64>().ok());
    pages.map_or(64 << 20, |pages| pages * rustix::param::page_size() as u64)
}
