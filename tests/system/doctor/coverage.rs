//! Checks that some test follows the advice of each finding.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::tree;
use std::{fs, path::Path};

/// The code of the tests that the gate or `.ci/extended doctor` runs, without comments and white space.
fn test_code() -> Result<String> {
    let mut code = String::new();
    for (directory, prefix) in [("system", ""), ("external", "doctor")] {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
        for file in tree::files(&directory)? {
            if file.to_string_lossy().starts_with(prefix) && file.extension().is_some_and(|kind| kind == "rs")
            {
                let text = fs::read_to_string(directory.join(file))?;
                let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
                code.extend(lines.flat_map(str::split_whitespace));
            }
        }
    }
    Ok(code)
}

#[test]
fn every_finding_has_a_test_of_its_advice() -> Result<()> {
    let usage = super::cairn("127.0.0.1:1").run(["doctor", "--ignore", "?"])?.expect_code(2)?.errors;
    let (_, ids) =
        usage.lines().find_map(|line| line.split_once("expected one of ")).context("no list of ids")?;
    let code = test_code()?;
    let is_tested =
        |id: &str| ["resolve", "follow_advice"].iter().any(|call| code.contains(&format!(".{call}({id:?}")));
    let untested: Vec<&str> = ids.split(", ").filter(|id| !is_tested(id)).collect();
    ensure!(untested.is_empty(), "no test calls Doctor::resolve or Doctor::follow_advice for {untested:?}");
    Ok(())
}
