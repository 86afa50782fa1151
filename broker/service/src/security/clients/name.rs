//! What identifies a client: its user and host, and the names that it announces.

use bytes::Bytes;
use std::{net::IpAddr, sync::Arc};

/// Longer software names and versions are truncated.
const SOFTWARE_BYTES_MAX: usize = 128;

/// The identity under which the connections of a client are added up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientName {
    pub(crate) principal: Arc<str>,
    pub(crate) client_id: Arc<str>,
    /// `NAME/VERSION`, `NAME` or empty. It has only the characters that [`software_in`] allows.
    pub(crate) software: Bytes,
    pub(crate) host: IpAddr,
    pub(crate) protocol: &'static str,
}

impl ClientName {
    /// Returns the software's name and version. Either may be empty.
    pub(crate) fn software_parts(&self) -> (&str, &str) {
        let software = str::from_utf8(&self.software).unwrap_or_default();
        software.split_once('/').unwrap_or((software, ""))
    }
}

/// The identity that one request has. It borrows its parts, so that comparing it with a [`ClientName`] allocates nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Announcement<'a> {
    pub(crate) principal: &'a Arc<str>,
    pub(crate) client_id: &'a Arc<str>,
    /// In the form of a `User-Agent` header.
    pub(crate) user_agent: &'a [u8],
    pub(crate) host: IpAddr,
    pub(crate) protocol: &'static str,
}

impl Announcement<'_> {
    pub(super) fn matches(&self, name: &ClientName) -> bool {
        *self.principal == name.principal
            && *self.client_id == name.client_id
            && self.host == name.host
            && self.protocol == name.protocol
            && *software_in(self.user_agent) == *name.software
    }

    pub(super) fn to_name(self) -> ClientName {
        ClientName {
            principal: Arc::clone(self.principal),
            client_id: Arc::clone(self.client_id),
            software: Bytes::copy_from_slice(software_in(self.user_agent)),
            host: self.host,
            protocol: self.protocol,
        }
    }
}

/// Returns the first word that has a version, or else the first word. The result becomes a metric's label, so it ends before any
/// character other than a letter, a digit or one of `/.-_+`.
pub(super) fn software_in(user_agent: &[u8]) -> &[u8] {
    let mut words = user_agent.split(|byte| *byte == b' ');
    let word = words.clone().find(|word| word.contains(&b'/')).or_else(|| words.next()).unwrap_or_default();
    let is_allowed = |byte: &&u8| byte.is_ascii_alphanumeric() || b"/.-_+".contains(byte);
    let length = word.iter().take(SOFTWARE_BYTES_MAX).take_while(is_allowed).count();
    word.get(..length).unwrap_or_default()
}
