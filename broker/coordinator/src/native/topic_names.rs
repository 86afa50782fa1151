//! A set of topic names that members share. The members of a large group usually have one subscription, which the group then
//! stores and resolves once.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher},
    ops::Deref,
    sync::Arc,
};

/// An immutable set of topic names. Cloning, hashing and comparing clones take constant time.
#[derive(Clone, Debug)]
pub struct TopicNames {
    names: Arc<BTreeSet<String>>,
    fingerprint: u64,
    encoded_bytes: usize,
}

impl TopicNames {
    /// The size of the names in a record.
    pub(super) fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    /// Replaces the names. An unchanged set stays shared.
    pub(super) fn update(&mut self, names: Option<&BTreeSet<String>>) {
        if let Some(names) = names.filter(|names| **names != *self.names) {
            *self = names.clone().into();
        }
    }
}

impl From<BTreeSet<String>> for TopicNames {
    fn from(names: BTreeSet<String>) -> Self {
        Self {
            fingerprint: BuildHasherDefault::<DefaultHasher>::default().hash_one(&names),
            encoded_bytes: names.iter().map(|name| name.len() + 2).sum(),
            names: Arc::new(names),
        }
    }
}

impl<const N: usize> From<[String; N]> for TopicNames {
    fn from(names: [String; N]) -> Self {
        BTreeSet::from(names).into()
    }
}

impl FromIterator<String> for TopicNames {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> Self {
        BTreeSet::from_iter(names).into()
    }
}

impl Default for TopicNames {
    fn default() -> Self {
        BTreeSet::new().into()
    }
}

impl Deref for TopicNames {
    type Target = BTreeSet<String>;

    fn deref(&self) -> &Self::Target {
        &self.names
    }
}

impl PartialEq for TopicNames {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.names, &other.names)
            || (self.fingerprint == other.fingerprint && self.names == other.names)
    }
}

impl Eq for TopicNames {}

impl Hash for TopicNames {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint);
    }
}
