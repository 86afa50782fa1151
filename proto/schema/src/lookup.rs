//! Compares the schema in a request with a subject's stored versions.
//!
//! Clients parse a schema and print it again, so a request often spells it differently from the stored text. That
//! text belongs to its id and never changes. Instead, each format derives a comparison key that is never stored.
//!
//! The key omits what Java's libraries drop or rearrange, and may change in any release. Equal text takes precedence, so a
//! request keeps its id in a subject with several spellings of one schema. Subjects share an id only for equal text.

use crate::{Form, Schema};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// How well a stored schema satisfies a request, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Match {
    /// It is another schema.
    Different,
    /// It is the same Protobuf schema, but its explicit map entries are not those that the client counts.
    /// Readers would take a nested record type for another one, so a registration must create a new version.
    Shifted,
    /// It is the same schema in another spelling.
    Equivalent,
    /// Both have the same text in the request's form.
    Equal,
}

/// Hashes of the parts of a stored schema that a lookup in one [`Form`] compares. Valid only within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    text: u64,
    key: Option<u64>,
}

impl Digest {
    /// Computes the digest that [`Lookup::may_match`] needs for lookups in `form`.
    pub fn of(stored: &Schema, form: Form) -> Self {
        Self { text: hash(&compared_text(stored, form)), key: stored.key(form).as_deref().map(hash) }
    }
}

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}

/// Returns the text of a stored schema that a lookup in `form` compares.
fn compared_text(schema: &Schema, form: Form) -> String {
    if form == Form::Canonical { schema.canonical().to_owned() } else { schema.sorted() }
}

/// A request's schema, prepared for comparison with many stored ones.
#[derive(Debug)]
pub struct Lookup {
    schema: Schema,
    form: Form,
    text: String,
    key: Option<String>,
    /// The hashes of the stored texts that can match without an equal key.
    text_hashes: [u64; 2],
    key_hash: Option<u64>,
}

impl Lookup {
    /// Prints the schema's text and its comparison key.
    pub fn new(schema: Schema, form: Form) -> Self {
        let text = match form {
            Form::Canonical => schema.with_entries().to_owned(),
            Form::Sorted => schema.sorted(),
            Form::Normalized => schema.normalized(),
        };
        let key = schema.key(form);
        let text_hashes = [hash(&text), hash(&compared_text(&schema, form))];
        let key_hash = key.as_deref().map(hash);
        Self { schema, form, text, key, text_hashes, key_hash }
    }

    /// Returns the form in which it compares.
    pub fn form(&self) -> Form {
        self.form
    }

    /// Returns the request's schema.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Returns the text to store if no version matches.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns `false` only if both [`compare`](Self::compare) and [`compare_released`](Self::compare_released) would return
    /// [`Match::Different`] for the schema with this digest.
    pub fn may_match(&self, stored: Digest) -> bool {
        self.text_hashes.contains(&stored.text) || (self.key_hash.is_some() && self.key_hash == stored.key)
    }

    /// Compares the schema with a stored one. The caller compares their references: an Avro key includes the
    /// referenced types, but the keys of the other formats include only their names.
    pub fn compare(&self, stored: &Schema) -> Match {
        if self.schema.format() != stored.format() {
            return Match::Different;
        }
        let text = compared_text(stored, self.form);
        if text == self.text {
            return Match::Equal;
        }
        let has_same_key = self.key.is_some() && self.key == stored.key(self.form);
        let found =
            if has_same_key { self.schema.match_indexes(stored, self.form) } else { Match::Different };
        if found == Match::Different && self.form == Form::Normalized && text == self.schema.sorted() {
            return Match::Shifted;
        }
        found
    }

    /// Like [`compare`](Self::compare), for a version that release 0.1.1 stored. That release stored a descriptor
    /// without its map entries, and the client keeps that version.
    pub fn compare_released(&self, stored: &Schema) -> Match {
        let is_equal = self.form == Form::Canonical
            && self.schema.format() == stored.format()
            && self.schema.canonical() == stored.canonical();
        if is_equal { Match::Equal } else { self.compare(stored) }
    }
}

#[cfg(test)]
mod tests;
