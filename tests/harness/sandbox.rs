//! Runs a test as root in private user, network, mount and PID namespaces. There it can create bridges, take links
//! down, mount small disks and kill processes. However the test ends, the kernel cleans up when the last process inside
//! exits.

use anyhow::{Context as _, ensure};
use std::{
    ffi::OsStr,
    process::{Command, Stdio},
};

/// Set inside the sandbox. Names a marker file that the process creates to prove that it ran.
const MARKER_VARIABLE: &str = "CAIRN_TEST_IS_INSIDE";

/// Returns whether this process runs in the sandbox. If so, creates the marker file for the parent process.
///
/// # Errors
/// The marker file cannot be written.
pub fn is_inside() -> anyhow::Result<bool> {
    let marker = std::env::var_os(MARKER_VARIABLE);
    marker.iter().try_for_each(|marker| std::fs::write(marker, "inside"))?;
    Ok(marker.is_some())
}

/// Reruns the current test in the sandbox. Call it on the test's own thread, which has the test's name. Returns `true`
/// inside the sandbox, where the test should continue, and `false` outside, after the sandboxed run has passed.
///
/// # Errors
/// The sandboxed test failed or did not run, or the machine does not allow these namespaces.
pub fn enter() -> anyhow::Result<bool> {
    if is_inside()? {
        return Ok(true);
    }
    crate::schedule::admit();
    let thread = std::thread::current();
    let test = thread.name().context("only a test's own thread can enter the sandbox")?;
    enter_with([test, "--exact", "--nocapture", "--include-ignored"])?;
    Ok(false)
}

/// Reruns this program in the sandbox with `arguments` and waits for it to exit.
///
/// # Errors
/// The program failed, or the machine does not allow these namespaces.
pub fn enter_with<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> anyhow::Result<()> {
    let namespaces = ["-Urnm", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let probe = Command::new("unshare").args(namespaces).arg("true").stderr(Stdio::piped()).output();
    let probe = probe.context("unshare (of util-linux) cannot be run")?;
    ensure!(
        probe.status.success(),
        "this machine does not allow user, network, mount and process namespaces, which this test needs \
         (kernel.unprivileged_userns_clone, user.max_user_namespaces, or a container's seccomp profile): {}",
        String::from_utf8_lossy(&probe.stderr)
    );
    let program = std::env::current_exe()?;
    let marker = tempfile::Builder::new().prefix("cairn-test-").tempdir()?;
    let entered = marker.path().join("entered");
    let mut inside = Command::new("unshare");
    inside
        .args(namespaces)
        .arg("--")
        .arg(program)
        .args(arguments)
        .env(MARKER_VARIABLE, &entered)
        .stdin(Stdio::null());
    // A mount point cannot be removed inside the sandbox. This process removes it after the mounts are gone with the
    // namespace.
    inside.env("TMPDIR", marker.path());
    let status = inside.status()?;
    ensure!(status.success(), "the sandboxed run failed ({status}); see its output above");
    ensure!(entered.exists(), "no test ran in the sandbox: check the test name and its module path");
    Ok(())
}

/// Runs a system tool to completion.
///
/// # Errors
/// The tool is missing or fails. The error includes its standard error.
pub(crate) fn run_tool(line: &str) -> anyhow::Result<()> {
    let mut words = line.split_whitespace();
    let program = words.next().context("no program")?;
    let done = Command::new(program).args(words).stdin(Stdio::null()).output();
    let done = done.with_context(|| format!("{program} cannot be run"))?;
    ensure!(done.status.success(), "`{line}`: {}", String::from_utf8_lossy(&done.stderr).trim());
    Ok(())
}
