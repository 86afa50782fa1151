//! The programs under test: those in the directory that `CAIRN_BIN` names, or else those of this build.

use std::sync::LazyLock;

/// Returns the path of `cairn-broker`.
pub(crate) fn broker() -> &'static str {
    static SUPPLIED: LazyLock<Option<String>> = LazyLock::new(|| supplied("cairn-broker"));
    SUPPLIED.as_deref().unwrap_or(env!("CARGO_BIN_EXE_test-cairn-broker"))
}

/// Returns the path of `cairn`.
pub(crate) fn cairn() -> &'static str {
    static SUPPLIED: LazyLock<Option<String>> = LazyLock::new(|| supplied("cairn"));
    SUPPLIED.as_deref().unwrap_or(env!("CARGO_BIN_EXE_test-cairn"))
}

fn supplied(name: &str) -> Option<String> {
    let directory = std::env::var("CAIRN_BIN").ok().filter(|directory| !directory.is_empty())?;
    Some(format!("{directory}/{name}"))
}
