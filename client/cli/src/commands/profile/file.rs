//! Locates, reads and replaces the profile file. Only its owner can read it, and a reader never sees a partial write.

#![expect(clippy::disallowed_methods, reason = "the user's profile file is not broker data")]

use super::model::Profiles;
use crate::support::failure::Failure;
use etcetera::BaseStrategy as _;
use std::{
    fmt,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

const VARIABLE: &str = "CAIRN_PROFILES_FILE";

/// The path of the profile file, which may not exist yet.
#[derive(Debug)]
pub(super) struct ProfileFile(PathBuf);

impl ProfileFile {
    /// Uses `CAIRN_PROFILES_FILE`, or else `cairn/profiles.toml` in `XDG_CONFIG_HOME` or `~/.config`.
    pub(super) fn locate() -> Result<Self, Failure> {
        if let Some(path) = std::env::var_os(VARIABLE).filter(|path| !path.is_empty()) {
            return Ok(Self(path.into()));
        }
        let directories = etcetera::choose_base_strategy().map_err(|error| {
            Failure::failed(format!("cannot locate the profile file: {error}"))
                .advise(format!("set HOME or {VARIABLE}"))
        })?;
        Ok(Self(directories.config_dir().join("cairn/profiles.toml")))
    }

    /// Returns whether the file exists in a directory that this user can enter.
    pub(super) fn is_visible(&self) -> bool {
        self.0.exists()
    }

    /// Reads the file. A missing file has no profiles.
    pub(super) fn load(&self) -> Result<Profiles, Failure> {
        let advice = "correct the file, or ignore it for one command with --profile ''";
        let bytes = match fs::read(&self.0) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Profiles::default()),
            Err(error) => return Err(Failure::usage(format!("cannot read {self}: {error}")).advise(advice)),
        };
        Profiles::parse(&bytes).map_err(|problem| {
            Failure::usage(format!("invalid profile file {self}: {problem}")).advise(advice)
        })
    }

    /// Reads the file, applies `change` and saves the result. A lock on the directory serializes concurrent updates.
    pub(super) fn update(
        &self,
        change: impl FnOnce(&mut Profiles) -> Result<(), Failure>,
    ) -> Result<Profiles, Failure> {
        let failed = |error: io::Error| Failure::failed(format!("cannot write {self}: {error}"));
        let path = self.target().map_err(failed)?;
        let directory = lock_parent(&path).map_err(failed)?;
        let mut profiles = self.load()?;
        change(&mut profiles)?;
        let text = toml::to_string(&profiles).map_err(io::Error::other).map_err(failed)?;
        replace(&path, text.as_bytes()).and_then(|()| directory.sync_all()).map_err(failed)?;
        Ok(profiles)
    }

    /// The absolute path to replace. It follows symbolic links, so that a link into a dotfiles directory stays a link.
    fn target(&self) -> io::Result<PathBuf> {
        match fs::canonicalize(&self.0) {
            Ok(path) if path.is_file() => Ok(path),
            // A rename would destroy a device or a pipe.
            Ok(_) => Err(io::Error::other("it is not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound && !self.0.is_symlink() => {
                std::path::absolute(&self.0)
            }
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for ProfileFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(formatter)
    }
}

/// Creates the directory of `path` if necessary, and locks it until the returned handle is dropped.
fn lock_parent(path: &Path) -> io::Result<File> {
    let parent = path.parent().ok_or(ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let directory = File::open(parent)?;
    match directory.lock() {
        // NFS cannot lock a directory. The update is still atomic there, but a concurrent one may be lost.
        Ok(()) | Err(_) => Ok(directory),
    }
}

/// Writes a private temporary file next to `path`, syncs it and renames it over `path`.
fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{:016x}.tmp", rand::random::<u64>()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(contents).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| {
        // The caller reports the first error.
        let _ = fs::remove_file(&temporary);
    })
}
