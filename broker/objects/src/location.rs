//! Parses the URL of a store. A valid URL holds no credentials. An invalid one might, so errors quote no part of it.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use url::Url;

const NO_CREDENTIALS: &str = "credentials belong in a file or in the environment, not in the URL";

/// Where a store is: an `s3://`, `gs://`, `az://` or `file://` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(pub(crate) Target);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Folder(PathBuf),
    Bucket(Bucket),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Provider {
    #[default]
    S3,
    Gcs,
    Azure,
}

/// The server-side encryption that each upload to S3 requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encryption {
    Aes256,
    Kms,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) provider: Provider,
    pub(crate) name: String,
    /// Empty, or ends in a slash.
    pub(crate) prefix: String,
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) account: Option<String>,
    pub(crate) uses_instance_credentials: bool,
    pub(crate) uses_sha256: bool,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) kms_key: Option<String>,
    read_back: Option<bool>,
}

impl Location {
    /// The path of a `file://` location.
    pub fn folder(&self) -> Option<&Path> {
        if let Target::Folder(path) = &self.0 { Some(path) } else { None }
    }
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        let provider = match scheme.as_deref() {
            Some("s3") => Provider::S3,
            Some("gs") => Provider::Gcs,
            Some("az") => Provider::Azure,
            Some("file") => return folder(text).map(|path| Self(Target::Folder(path))),
            Some("http" | "https") => {
                return Err("name the server in an option, as in s3://BUCKET?endpoint=https://HOST".into());
            }
            _ => return Err("for example s3://BUCKET/PREFIX or file:///mnt/cairn".into()),
        };
        Bucket::parse(provider, text).map(|bucket| Self(Target::Bucket(bucket)))
    }
}

fn folder(text: &str) -> Result<PathBuf, String> {
    let url = Url::parse(text).ok().filter(|url| url.query().is_none() && url.fragment().is_none());
    let path = url.and_then(|url| url.to_file_path().ok()).filter(|path| path.parent().is_some());
    path.ok_or_else(|| "a folder needs an absolute path and takes no options, as in file:///mnt/cairn".into())
}

impl Bucket {
    pub(crate) fn parse(provider: Provider, text: &str) -> Result<Self, String> {
        if text.contains('@') {
            return Err(NO_CREDENTIALS.into());
        }
        let url = Url::parse(text).map_err(|error| error.to_string())?;
        if url.port().is_some() || url.fragment().is_some() {
            return Err("the form is SCHEME://BUCKET/PREFIX?endpoint=https://HOST:PORT".into());
        }
        let name = identifier("the bucket's name", url.host_str().unwrap_or_default())?;
        let mut bucket = Self { provider, name, ..Self::default() };
        for segment in url.path().split('/').filter(|segment| !segment.is_empty()) {
            bucket.prefix += &(identifier("each part of the prefix", segment)? + "/");
        }
        for (option, value) in url.query_pairs() {
            if url.query_pairs().filter(|(other, _)| *other == option).count() > 1 {
                return Err("an option appears twice".into());
            }
            bucket.set(&option, &value)?;
        }
        if bucket.kms_key.is_some() && bucket.encryption != Some(Encryption::Kms) {
            return Err("kms-key needs encryption=kms".into());
        }
        Ok(bucket)
    }

    /// Whether to download each upload again. Some S3 servers ignore checksums, and without TLS only TCP's weak one remains.
    pub(crate) fn reads_back(&self, endpoint: &str) -> bool {
        let is_loopback = |host: &str| {
            host == "localhost"
                || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
        };
        let is_exposed = Url::parse(endpoint)
            .is_ok_and(|url| url.scheme() == "http" && !url.host_str().is_some_and(is_loopback));
        self.read_back.unwrap_or(self.provider == Provider::S3 && is_exposed)
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        match (self.provider, option, value) {
            (_, "endpoint", _) => self.endpoint = Some(endpoint(option, value)?),
            (_, "credentials", "instance") => self.uses_instance_credentials = true,
            (Provider::S3, "read-back", "true" | "false") => self.read_back = Some(value == "true"),
            (Provider::S3, "region", _) => self.region = Some(identifier(option, value)?),
            (Provider::S3, "checksum", "crc64" | "sha256") => self.uses_sha256 = value == "sha256",
            (Provider::S3, "encryption", "aes256") => self.encryption = Some(Encryption::Aes256),
            (Provider::S3, "encryption", "kms") => self.encryption = Some(Encryption::Kms),
            (Provider::S3, "kms-key", _) => self.kms_key = Some(kms_key(value)?),
            (Provider::Azure, "account", _) => self.account = Some(identifier(option, value)?),
            (provider, ..) => {
                let own = match provider {
                    Provider::S3 => {
                        ", region, checksum=sha256, read-back=true, encryption=aes256 or kms, kms-key"
                    }
                    Provider::Gcs => "",
                    Provider::Azure => ", account",
                };
                return Err(format!(
                    "the options are endpoint{own} and credentials=instance; {NO_CREDENTIALS}"
                ));
            }
        }
        Ok(())
    }
}

/// Accepts a value that needs no escaping in a host name or a path.
pub(crate) fn identifier(subject: &str, value: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_valid = (1..=255).contains(&value.len()) && value.bytes().all(is_allowed);
    is_valid
        .then(|| value.to_owned())
        .ok_or_else(|| format!("{subject} must consist of letters, digits, '.', '-' and '_'"))
}

/// Accepts a key's id, alias or ARN.
fn kms_key(value: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:/".contains(&byte);
    let is_valid = (1..=2048).contains(&value.len()) && value.bytes().all(is_allowed);
    is_valid.then(|| value.to_owned()).ok_or_else(|| "kms-key must be a key's id, alias or ARN".into())
}

/// Accepts the base URL of a server, and returns it without a final slash.
pub(crate) fn endpoint(subject: &str, value: &str) -> Result<String, String> {
    let url = Url::parse(value).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && !value.contains(['@', '?', '#'])
            && url.as_str().parse::<hyper::Uri>().is_ok()
    });
    url.map(|url| url.as_str().trim_end_matches('/').to_owned())
        .ok_or_else(|| format!("{subject} must be an http:// or https:// URL without credentials or options"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gives_the_bucket_its_prefix_and_options() {
        let expected = Bucket {
            name: "logs".into(),
            prefix: "a/b/".into(),
            endpoint: Some("http://[::1]:9000".into()),
            region: Some("eu-1".into()),
            ..Bucket::default()
        };
        let parsed = "S3://logs/a//b/?endpoint=http://[::1]:9000/&region=eu-1".parse();
        assert_eq!(parsed, Ok(Location(Target::Bucket(expected))));
        let folder: Location = "file:///mnt/old records".parse().unwrap();
        assert_eq!(folder.folder(), Some(Path::new("/mnt/old records")));
    }

    #[test]
    fn invalid_url_is_explained_and_not_quoted() {
        for (url, advice) in [
            ("/mnt/hunter2", "file:///mnt/cairn"),
            ("file://hunter2/store", "absolute path"),
            ("file://", "absolute path"),
            ("https://host/hunter2", "endpoint="),
            ("s3://host:9000/hunter2", "endpoint="),
            ("s3://", "bucket's name"),
            ("s3://key:hunter2/x@logs", "not in the URL"),
            ("s3://logs?credentials=hunter2", "not in the URL"),
            ("s3://logs?endpoint=hunter2:9000", "http://"),
            ("s3://logs?region=a&region=hunter2", "twice"),
            ("s3://logs?encryption=hunter2", "aes256 or kms"),
            ("s3://logs?encryption=aes256&kms-key=hunter2", "needs encryption=kms"),
            ("s3://logs?encryption=kms&kms-key=hunter2%0A", "alias or ARN"),
            ("gs://logs?encryption=kms", "the options are"),
            ("az://logs?sig=hunter2", "account"),
            ("az://logs?endpoint=https://host?sig=hunter2", "without credentials"),
            ("gs://logs/hunter2 x", "prefix"),
        ] {
            let problem = url.parse::<Location>().unwrap_err();
            assert!(problem.contains(advice) && !problem.contains("hunter2"), "{url}: {problem}");
        }
    }
}
