//! Runs the examples of the README and the manual one after another (`tests/interop/manual/run_examples.py`).

use anyhow::{Context as _, Result, ensure};
use std::process::Command;

#[test]
fn examples_work_in_order_on_the_readmes_broker() -> Result<()> {
    let fixture = crate::fixture()?;
    let output = Command::new("python3")
        .args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/interop/manual/run_examples.py")])
        .args(["--broker", crate::programs::broker()])
        .args(["--cairn", crate::programs::cairn()])
        .env("TMPDIR", fixture.path())
        .output()
        .context("cannot run python3")?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{printed}{errors}");
    Ok(())
}
