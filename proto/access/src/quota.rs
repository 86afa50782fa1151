//! Quotas, and the clients that they apply to.

use crate::{check_name, names::named_enum};
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr};

named_enum! {
    /// What a quota limits on each broker.
    QuotaKey, "quota" {
        /// Produced bytes per second.
        ProducerByteRate = 0, "producer_byte_rate";
        /// Fetched bytes per second.
        ConsumerByteRate = 1, "consumer_byte_rate";
        /// The time spent on requests, as a percentage of one thread.
        RequestPercentage = 2, "request_percentage";
        /// New connections per second from an address.
        ConnectionCreationRate = 3, "connection_creation_rate";
        /// Open connections of a user or an address.
        ConnectionsMax = 4, "connections_max";
        /// Partitions created or deleted per second.
        ControllerMutationRate = 5, "controller_mutation_rate";
    }
}

/// One user, client id or address, or each of those that has no quota of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EntityName {
    /// The one with this name.
    Named(String),
    /// Each one without a quota of its own.
    Default,
}

impl EntityName {
    /// The name, or `None` for the default.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Named(name) => Some(name),
            Self::Default => None,
        }
    }
}

impl From<Option<String>> for EntityName {
    fn from(name: Option<String>) -> Self {
        name.map_or(Self::Default, Self::Named)
    }
}

/// The clients that a quota applies to: a user, a client id, both, or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct QuotaEntity {
    /// The principal's name, without `User:`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<EntityName>,
    /// The client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<EntityName>,
    /// The client's IP address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<EntityName>,
}

impl QuotaEntity {
    /// The entity with these parts.
    #[must_use]
    pub fn new(user: Option<EntityName>, client_id: Option<EntityName>, ip: Option<EntityName>) -> Self {
        Self { user, client_id, ip }
    }

    /// All clients of one user.
    pub fn user(name: impl Into<String>) -> Self {
        Self::new(Some(EntityName::Named(name.into())), None, None)
    }

    /// The parts that are set, under Kafka's names.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &EntityName)> {
        let parts = [("user", &self.user), ("client-id", &self.client_id), ("ip", &self.ip)];
        parts.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    /// Builds an entity from parts under Kafka's names, and writes an address in its canonical form.
    ///
    /// # Errors
    /// The parts are not a user, a client id, both, or an address.
    pub fn from_parts(parts: impl IntoIterator<Item = (String, EntityName)>) -> Result<Self, String> {
        let mut entity = Self::default();
        for (kind, mut name) in parts {
            name.name().map(|name| check_name("a name in a quota", name)).transpose()?;
            let part = match kind.as_str() {
                "user" => &mut entity.user,
                "client-id" => &mut entity.client_id,
                "ip" => &mut entity.ip,
                _ => return Err("a quota's entity type must be user, client-id or ip".into()),
            };
            if let ("ip", EntityName::Named(text)) = (kind.as_str(), &mut name) {
                let address =
                    text.parse::<IpAddr>().map_err(|_invalid| format!("{text:?} is not an IP address"))?;
                *text = address.to_canonical().to_string();
            }
            if part.replace(name).is_some() {
                return Err(format!("a quota's entity has the type {kind} twice"));
            }
        }
        match entity.ip.is_some() == (entity.user.is_some() || entity.client_id.is_some()) {
            true => Err("a quota applies to a user, a client id, both, or an address".into()),
            false => Ok(entity),
        }
    }

    /// Checks that this entity can have this quota.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn check(&self, key: QuotaKey, value: QuotaValue) -> Result<(), String> {
        let (fits, entities) = match key {
            QuotaKey::ConnectionCreationRate => (self.ip.is_some(), "an address"),
            QuotaKey::ConnectionsMax => (self.client_id.is_none(), "a user or an address"),
            _ => (self.ip.is_none(), "a user or a client id"),
        };
        if !fits {
            return Err(format!("{key} applies to {entities}"));
        }
        let allows_fraction = matches!(key, QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate);
        if !allows_fraction && value.get().fract() > 0.0 {
            return Err(format!("{key} must be a whole number"));
        }
        Ok(())
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |(kind, name): (&str, &EntityName)| match name {
            EntityName::Named(name) => format!("{kind} {name:?}"),
            EntityName::Default => format!("default {kind}"),
        };
        f.write_str(&self.parts().map(part).collect::<Vec<_>>().join(", "))
    }
}

/// A finite number above zero. It is stored as text, which every broker reads back to the same value.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct QuotaValue(f64);

impl Eq for QuotaValue {}

impl QuotaValue {
    /// Checks the number.
    ///
    /// # Errors
    /// It is not finite, or not above zero.
    pub fn new(value: f64) -> Result<Self, String> {
        if value.is_finite() && value > 0.0 {
            Ok(Self(value))
        } else {
            Err("a quota must be above zero".into())
        }
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> f64 {
        self.0
    }
}

impl TryFrom<String> for QuotaValue {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::new(text.trim().parse().map_err(|_invalid| format!("{text:?} is not a number"))?)
    }
}

impl From<QuotaValue> for String {
    fn from(value: QuotaValue) -> Self {
        value.0.to_string()
    }
}
