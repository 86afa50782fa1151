//! Password and certificate files that a running command reads again, so that they can be renewed in place.

use crate::support::failure::Failure;
use cairn_client::{ConnectError, Tls};
use parking_lot::Mutex;
use std::{
    fmt::Display,
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

pub(crate) const FILE_BYTES_MAX: u64 = 4 << 20;

/// Standard input and pipes can be read only once.
fn is_rereadable(path: &Path) -> bool {
    path != Path::new("-") && path.is_file()
}

/// A login only warns of what is rejected in a new password, because the stored one may have it too.
pub(super) fn login_warning(password: &str, source: &dyn Display) -> Option<String> {
    let error = cairn_values::secret(password).err()?;
    Some(format!("the login may fail, because the password in {source} {error}"))
}

/// Returns a function that gives the file's current password, or the previous one while the file is missing or empty.
pub(super) fn password(path: PathBuf, first: String) -> impl Fn() -> String + Send + Sync {
    let last = Mutex::new(first);
    move || {
        let mut last = last.lock();
        if is_rereadable(&path)
            && let Ok(current) = read_password(&path)
        {
            *last = current;
        }
        last.clone()
    }
}

/// Returns TLS settings that follow their files.
pub(super) fn tls(
    ca_file: Option<&Path>,
    cert_file: Option<&Path>,
    key_file: Option<&Path>,
) -> Result<Tls, Failure> {
    let open = |path: Option<&Path>| path.map(PemFile::open).transpose();
    let key_file = key_file.filter(|_| cert_file.is_some());
    let mut files = [open(ca_file)?, open(cert_file)?, open(key_file)?];
    Ok(parse(&files)?.reloading(move || {
        let mut has_changed = false;
        for file in files.iter_mut().flatten() {
            has_changed |= file.reread();
        }
        has_changed.then(|| parse(&files).map_err(|failure| ConnectError::Tls(failure.message))).transpose()
    }))
}

fn parse([authorities, chain, key]: &[Option<PemFile>; 3]) -> Result<Tls, Failure> {
    let unusable = |file: &PemFile, error| Failure::usage(format!("{}: {error}", file.path.display()));
    let tls = match authorities {
        Some(file) => Tls::trusting(&file.bytes).map_err(|error| unusable(file, error))?,
        None => Tls::trusting_system()?,
    };
    let Some(chain) = chain else { return Ok(tls) };
    tls.identity(&chain.bytes, &key.as_ref().unwrap_or(chain).bytes).map_err(|error| match key {
        Some(key) => Failure::usage(format!("{} and {}: {error}", chain.path.display(), key.path.display())),
        None => unusable(chain, error),
    })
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

/// Reads a file, or standard input for `-`.
#[expect(clippy::disallowed_methods, reason = "the user's file is not broker data")]
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes),
        _ => File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)),
    };
    read.map(|_| bytes).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
}

/// Reads the first line of a file.
pub(crate) fn read_secret(path: &Path) -> Result<String, Failure> {
    cairn_values::secret_of_file(&read(path)?)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

/// Like [`read_secret`], for a login. The line may start or end with any character that a stored password can have.
pub(super) fn read_password(path: &Path) -> Result<String, Failure> {
    let file = read(path)?;
    let text = cairn_values::file::text(&file).unwrap_or_default();
    match text.split(['\r', '\n']).next() {
        Some(line) if !line.is_empty() && !line.contains('\0') => Ok(line.to_owned()),
        // This names the fault.
        _ => cairn_values::secret_of_file(&file)
            .map_err(|error| Failure::usage(format!("{}: {error}", path.display()))),
    }
}

/// Like [`read_secret`], for a token or a key. Those have no white space, so it is removed from both ends.
pub(crate) fn read_token(path: &Path) -> Result<String, Failure> {
    let first_line = |text: String| {
        cairn_values::secret_of_file(text.split(['\r', '\n']).next().unwrap_or_default().trim().as_bytes())
    };
    cairn_values::file::text(&read(path)?)
        .and_then(first_line)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_are_removed_from_a_token_kept_in_a_login_and_rejected_in_a_new_password() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut file, b"abc \r\n").unwrap();
        assert_eq!(read_token(file.path()).unwrap(), "abc");
        assert_eq!(read_password(file.path()).unwrap(), "abc ");
        assert!(read_secret(file.path()).unwrap_err().message.contains("ends with white space"));
    }
}
