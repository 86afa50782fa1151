//! Password and certificate files that a running command reads again, so that they can be renewed in place.

use super::{CredentialArgs, read, read_secret};
use crate::failure::Failure;
use cairn_client::{SecurityError, Tls};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};

/// Standard input and pipes can be read only once.
fn is_rereadable(path: &Path) -> bool {
    path != Path::new("-") && path.is_file()
}

/// Returns a function that gives the file's current password, or the previous one while the file is missing or empty.
pub(super) fn password(path: PathBuf) -> Result<impl Fn() -> String + Send + Sync, Failure> {
    let last = Mutex::new(read_secret(&path)?);
    Ok(move || {
        let mut last = last.lock();
        if is_rereadable(&path)
            && let Ok(current) = read_secret(&path)
        {
            *last = current;
        }
        last.clone()
    })
}

/// Returns TLS settings that follow their files.
pub(super) fn tls(args: &CredentialArgs) -> Result<Tls, Failure> {
    let open = |path: Option<&PathBuf>| path.map(|path| PemFile::open(path)).transpose();
    let key_file = args.key_file.as_ref().filter(|_| args.cert_file.is_some());
    let mut files = [open(args.ca_file.as_ref())?, open(args.cert_file.as_ref())?, open(key_file)?];
    Ok(parse(&files)?.reloading(move || {
        let mut has_changed = false;
        for file in files.iter_mut().flatten() {
            has_changed |= file.reread();
        }
        has_changed.then(|| parse(&files).map_err(|failure| SecurityError::Tls(failure.message))).transpose()
    }))
}

fn parse([authorities, chain, key]: &[Option<PemFile>; 3]) -> Result<Tls, Failure> {
    let unusable = |file: &PemFile, error| Failure::usage(format!("{}: {error}", file.path.display()));
    let tls = match authorities {
        Some(file) => Tls::trusting(&file.bytes).map_err(|error| unusable(file, error))?,
        None => Tls::trusting_system()?,
    };
    let Some(chain) = chain else { return Ok(tls) };
    tls.identity(&chain.bytes, &key.as_ref().unwrap_or(chain).bytes).map_err(|error| unusable(chain, error))
}

/// A file with its last readable contents.
struct PemFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    fn open(path: &Path) -> Result<Self, Failure> {
        Ok(Self { path: path.to_owned(), bytes: read(path)? })
    }

    /// Returns whether the contents have changed.
    fn reread(&mut self) -> bool {
        match is_rereadable(&self.path).then(|| read(&self.path)) {
            Some(Ok(bytes)) => std::mem::replace(&mut self.bytes, bytes) != self.bytes,
            _ => false,
        }
    }
}
