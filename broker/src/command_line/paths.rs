//! Reads the configuration file, and expands `~` in paths that no shell has processed.

use crate::config::ConfigError;
use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

/// Maximum size of a configuration file.
const CONFIG_FILE_BYTES_MAX: u64 = 1 << 20;

/// Replaces a leading `~` with the home directory. An existing entry named `~` takes precedence, because it may hold a
/// broker's data.
pub(super) fn expand_home(path: &Path) -> PathBuf {
    // Look up the home directory only if it is needed: without HOME, the lookup can load an NSS module, which crashes a static build.
    let Ok(rest) = path.strip_prefix("~") else { return path.to_owned() };
    match std::env::home_dir() {
        Some(home) if !Path::new("~").exists() => home.join(rest),
        _ => path.to_owned(),
    }
}

/// Reads a file or a pipe to its end.
#[expect(
    clippy::disallowed_methods,
    reason = "the Disk trait reads by position, which a pipe does not support"
)]
pub(super) fn read_config(path: &str) -> Result<String, ConfigError> {
    let unreadable = |detail: String| {
        ConfigError::Conflict(format!("cannot read the configuration file {path}: {detail}"))
    };
    let mut bytes = Vec::new();
    let length = std::fs::File::open(expand_home(Path::new(path)))
        .and_then(|file| file.take(CONFIG_FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(error.to_string()))?;
    if length as u64 > CONFIG_FILE_BYTES_MAX {
        return Err(unreadable("it is larger than 1 MiB".into()));
    }
    cairn_values::file::text(&bytes)
        .map_err(|error| ConfigError::Syntax { path: path.into(), detail: error.to_string() })
}
