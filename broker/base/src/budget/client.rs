//! The identity under which a budget adds up an application's state.

use std::{fmt, net::IpAddr};

const ID_CHARACTERS_MAX: usize = 64;

/// An application on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    user: String,
    id: String,
    /// The last field, so that an application's hosts sort together, after `None`.
    host: Option<IpAddr>,
}

impl Client {
    /// Libraries put counters and random names into client ids, so `*` replaces the id from its first word that has a digit.
    pub fn new(user: &str, client_id: &str, host: Option<IpAddr>) -> Self {
        let words = client_id.split_inclusive(|character: char| !character.is_alphanumeric());
        let stable = words.take_while(|word| !word.contains(char::is_numeric));
        let mut id: String = stable.flat_map(str::chars).take(ID_CHARACTERS_MAX).collect();
        if id.len() < client_id.len() {
            id.push('*');
        }
        Self { user: user.into(), id, host }
    }

    pub(super) fn with_any_id(&self) -> Self {
        Self { id: "*".into(), ..self.clone() }
    }

    pub(super) fn on_any_host(&self) -> Self {
        Self { host: None, ..self.clone() }
    }

    pub(super) fn is_same_application(&self, other: &Self) -> bool {
        self.user == other.user && self.id == other.id
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with client id '{}'", self.user, self.id.escape_debug())?;
        self.host.map_or(Ok(()), |host| write!(f, " at {host}"))
    }
}
