//! Reads certificates and keys from PEM files. Layout is ignored: line ends, indentation, `#` comments and text between
//! blocks. A block that cannot be read fails the whole file, because skipping it would silently change what is trusted.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// Dashes in UTF-16 that are read as UTF-8, and the reverse. Appending one file to another can mix the two.
const MISREAD_DASHES: [&str; 2] = ["-\0-\0-", "\u{2d2d}\u{2d2d}"];
const DAMAGED_BOUNDARY: &str = "has a missing or damaged BEGIN or END line";
/// The tag that starts a certificate, a key or a PKCS #12 keystore in DER.
const SEQUENCE: u8 = 0x30;

/// Why a file cannot be used. The message is a predicate, to follow a subject such as "the key file".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum PemError {
    #[error("has no valid PEM certificate")]
    NoCertificate,
    #[error("has no unencrypted PEM private key")]
    NoKey,
    #[error("has no unencrypted PEM private key: decrypt it with `openssl pkey`")]
    EncryptedKey,
    #[error("is binary, not PEM: convert it with `openssl x509`, `openssl pkey` or `openssl pkcs12`")]
    Binary,
    #[error("is invalid: the PEM block at line {line} {problem}")]
    Block { line: usize, problem: &'static str },
    #[error("is invalid: its certificate number {0} is not an X.509 certificate")]
    Certificate(usize),
}

enum Block {
    Certificate(CertificateDer<'static>),
    Key(PrivateKeyDer<'static>),
    EncryptedKey,
    /// Something that tools write next to certificates and keys, such as curve parameters.
    Unused,
}

/// Returns the certificates of a file, in order.
///
/// # Errors
/// The file has no certificate, or a block that cannot be read.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let certificate = |block| if let Block::Certificate(der) = block { Some(der) } else { None };
    let found: Vec<_> = blocks(file)?.into_iter().filter_map(certificate).collect();
    if found.is_empty() { Err(PemError::NoCertificate) } else { Ok(found) }
}

/// Returns the first unencrypted private key of a file.
///
/// # Errors
/// The file has no such key, or a block that cannot be read.
pub fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let mut error = PemError::NoKey;
    for block in blocks(file)? {
        match block {
            Block::Key(key) => return Ok(key),
            Block::EncryptedKey => error = PemError::EncryptedKey,
            Block::Certificate(_) | Block::Unused => {}
        }
    }
    Err(error)
}

/// Rewrites the certificates and unencrypted keys of a file as plain PEM, for a library with a stricter reader.
///
/// # Errors
/// The file has a block that cannot be read.
pub fn plain(file: &[u8]) -> Result<String, PemError> {
    let mut lines = Vec::new();
    for block in blocks(file)? {
        let (label, der) = match &block {
            Block::Certificate(der) => ("CERTIFICATE", &der[..]),
            Block::Key(key @ PrivateKeyDer::Pkcs1(_)) => ("RSA PRIVATE KEY", key.secret_der()),
            Block::Key(key @ PrivateKeyDer::Sec1(_)) => ("EC PRIVATE KEY", key.secret_der()),
            Block::Key(key) => ("PRIVATE KEY", key.secret_der()),
            Block::EncryptedKey | Block::Unused => continue,
        };
        lines.push(format!("{BEGIN}{label}{DASHES}\n"));
        lines.extend(der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n"));
        lines.push(format!("-----END {label}{DASHES}\n"));
    }
    Ok(lines.concat())
}

fn blocks(file: &[u8]) -> Result<Vec<Block>, PemError> {
    if matches!(file, [SEQUENCE, 0x80..=0x84, ..]) || is_one_sequence(file) {
        return Err(PemError::Binary);
    }
    let text = normalize(&to_text(file));
    let mut pieces = text.split(BEGIN);
    let preamble = pieces.next().unwrap_or_default();
    check_between_blocks(preamble, 1)?;
    let mut blocks = Vec::new();
    let mut line = 1 + line_ends(preamble);
    for piece in pieces {
        let invalid = move |problem| PemError::Block { line, problem };
        let (label, rest) = piece.split_once(DASHES).ok_or(invalid(DAMAGED_BOUNDARY))?;
        let (body, after) =
            rest.split_once(&format!("-----END {label}{DASHES}")).ok_or(invalid(DAMAGED_BOUNDARY))?;
        blocks.push(decode(label, body).map_err(invalid)?);
        check_between_blocks(after, line + line_ends(body))?;
        line += line_ends(piece);
    }
    Ok(blocks)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Malformed characters are replaced, because text between blocks may be in any
/// encoding, such as a subject in Latin-1.
fn to_text(file: &[u8]) -> String {
    match file {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le_lossy(rest),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be_lossy(rest),
        _ => String::from_utf8_lossy(file).into_owned(),
    }
}

/// Returns the text with `\n` as its line end, and with empty lines in place of comments.
fn normalize(text: &str) -> String {
    let text = text.replace("\r\n", "\n");
    let is_comment = |line: &str| line.chars().find(char::is_ascii_graphic) == Some('#');
    text.split(['\n', '\r']).flat_map(|line| [if is_comment(line) { "" } else { line }, "\n"]).collect()
}

fn line_ends(text: &str) -> usize {
    text.matches('\n').count()
}

/// Rejects the remains of a block in text that starts at `first_line`.
fn check_between_blocks(text: &str, first_line: usize) -> Result<(), PemError> {
    let is_boundary = |line: &str| {
        let line = line.to_ascii_uppercase();
        let words = line.trim_matches(|character: char| !character.is_ascii_alphabetic());
        line.contains("--BEGIN")
            || line.contains("--END")
            || ["BEGIN CERTIFICATE", "END CERTIFICATE"].contains(&words)
    };
    for (line, text) in (first_line..).zip(text.lines()) {
        if is_boundary(text) {
            return Err(PemError::Block { line, problem: DAMAGED_BOUNDARY });
        }
        if MISREAD_DASHES.iter().any(|dashes| text.contains(dashes)) {
            return Err(PemError::Block {
                line,
                problem: "is not in the file's encoding: save all of it as UTF-8",
            });
        }
    }
    Ok(())
}

fn decode(label: &str, body: &str) -> Result<Block, &'static str> {
    if body.contains("\\n") {
        return Err("has the characters \\n in place of line breaks");
    }
    let bytes =
        || STANDARD.decode(body.split_whitespace().collect::<String>()).or(Err("is not valid base64"));
    let sequence = |problem| Some(bytes()?).filter(|der| is_one_sequence(der)).ok_or(problem);
    let der = || sequence("is truncated or damaged");
    Ok(match label {
        "CERTIFICATE" | "X509 CERTIFICATE" => Block::Certificate(der()?.into()),
        // Trust settings follow the certificate. They may forbid its use, so they cannot be ignored.
        "TRUSTED CERTIFICATE" => Block::Certificate(
            sequence("has OpenSSL's trust settings: remove them with `openssl x509`")?.into(),
        ),
        "ENCRYPTED PRIVATE KEY" => Block::EncryptedKey,
        "RSA PRIVATE KEY" | "EC PRIVATE KEY" if body.contains("Proc-Type:") => Block::EncryptedKey,
        "PRIVATE KEY" => Block::Key(PrivateKeyDer::Pkcs8(der()?.into())),
        "RSA PRIVATE KEY" => Block::Key(PrivateKeyDer::Pkcs1(der()?.into())),
        "EC PRIVATE KEY" => Block::Key(PrivateKeyDer::Sec1(der()?.into())),
        "PKCS7" => return Err("is a PKCS #7 bundle: convert it with `openssl pkcs7 -print_certs`"),
        _ if ["PARAMETERS", "PUBLIC KEY", "REQUEST", "CRL"].iter().any(|kind| label.ends_with(kind)) => {
            bytes().map(|_| Block::Unused)?
        }
        _ => return Err("is neither a certificate nor a supported private key"),
    })
}

/// Whether `der` is exactly as long as its header says. A block that has lost a line is still valid base64.
fn is_one_sequence(der: &[u8]) -> bool {
    let (length, contents) = match der {
        [SEQUENCE, short @ 0..=0x7f, contents @ ..] => ([0, *short], contents),
        [SEQUENCE, 0x81, low, contents @ ..] => ([0, *low], contents),
        [SEQUENCE, 0x82, high, low, contents @ ..] => ([*high, *low], contents),
        _ => return false,
    };
    contents.len() == usize::from(u16::from_be_bytes(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nMAQB\nAgME\n-----END CERTIFICATE-----\n";

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn plain_form_has_only_the_blocks() {
        for label in ["CERTIFICATE", "PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"] {
            let block = ONE.replace("CERTIFICATE", label);
            let file = utf16(&format!("\u{feff}title\n  {}", block.replace('\n', "\r\n  ")));
            assert_eq!(plain(&file).unwrap(), block.replace("MAQB\n", "MAQB"));
        }
    }

    #[test]
    fn layout_does_not_change_the_certificates() {
        let two = ONE.repeat(2);
        let encoded =
            [utf16(&format!("\u{feff}{two}")), [b"subject=CN = \xe9\n".as_slice(), two.as_bytes()].concat()];
        let texts = ["", " ", "\r", "\r\n", " \n\n\t"].map(|end| two.replace('\n', end)).into_iter().chain([
            format!("\u{feff}{ONE}\u{feff}{ONE}"),
            format!("subject=CN = a\n{two}{}", ONE.replace("CERTIFICATE", "DH PARAMETERS")),
            format!("{two}# {}", ONE.replace('\n', "\n# ")),
        ]);
        for file in texts.map(String::into_bytes).chain(encoded) {
            assert_eq!(certificates(&file), Ok(vec![vec![SEQUENCE, 4, 1, 2, 3, 4].into(); 2]), "{file:?}");
        }
    }

    #[test]
    fn block_in_another_encoding_fails_the_file() {
        let marked = utf16(&format!("\u{feff}{ONE}"));
        for file in [
            [ONE.as_bytes(), marked.as_slice()].concat(),
            [marked.as_slice(), ONE.as_bytes()].concat(),
            [marked.as_slice(), ONE.trim_end().as_bytes()].concat(),
            utf16(ONE),
        ] {
            let error = certificates(&file).unwrap_err().to_string();
            assert!(error.ends_with("as UTF-8"), "{error}");
        }
    }

    #[test]
    fn unreadable_block_fails_the_file_and_names_its_line() {
        for (old, new) in [
            ("AgME\n", ""),
            ("AgME", "Ag!E"),
            ("-----BEGIN", "----BEGIN"),
            ("-----END CERTIFICATE-----", ""),
            ("-----", "\u{2014}"),
            ("CERTIFICATE", "PKCS7"),
            ("CERTIFICATE", "CERTIFICAT"),
            ("\n", "\\n"),
        ] {
            let result = certificates(format!("{ONE}{}{ONE}", ONE.replace(old, new)).as_bytes());
            assert!(matches!(result, Err(PemError::Block { line: 5, .. })), "{old}: {result:?}");
        }
    }

    #[test]
    fn unusable_keys_are_explained() {
        let encrypted = ONE.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY");
        assert_eq!(private_key(encrypted.as_bytes()), Err(PemError::EncryptedKey));
        assert_eq!(private_key(&[SEQUENCE, 0x82, 1, 0]), Err(PemError::Binary));
        assert_eq!(private_key(ONE.as_bytes()), Err(PemError::NoKey));
    }
}
