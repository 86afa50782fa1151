//! Enforces that every file has a header comment, and a name that states its purpose.

use super::{planted, source::Source};

pub(super) fn header_violations(source: &Source) -> Vec<String> {
    let first = source.text.lines().next().unwrap_or("");
    if first.starts_with("//!") && first.len() > 8 {
        return Vec::new();
    }
    vec![format!("{}:1: the first line must say why the file exists (//!)", source.path)]
}

pub(super) fn name_violations(source: &Source) -> Vec<String> {
    let name = source.path.rsplit('/').next().unwrap_or("");
    let banned = ["util.rs", "utils.rs", "helpers.rs", "common.rs", "misc.rs"];
    let folder =
        source.path.split('/').any(|part| ["util", "utils", "helpers", "common", "misc"].contains(&part));
    if banned.contains(&name) || folder {
        return vec![format!("{}: name what it is for, not that it is shared", source.path)];
    }
    Vec::new()
}

#[test]
fn file_without_a_header_is_found() {
    assert_eq!(planted("broker/disk/src/os.rs", "use std::fmt;\n").len(), 1);
    assert_eq!(planted("broker/disk/src/util.rs", "//! A planted file.\n").len(), 1);
}
