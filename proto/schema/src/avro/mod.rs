//! Apache Avro. The compatibility check and the codecs share one model of the schema.
//!
//! A record's JSON form is Avro's JSON encoding, with two changes for readability: a union with only one branch
//! other than `null` is not wrapped in an object, and a decimal has its digits instead of its bytes.
//!
//! In the bare form, which jq functions use, a union is wrapped only if the value is one of several kinds of object.

mod binary;
mod branches;
mod canonical;
mod compatibility;
mod decimal;
mod decode;
mod deserialize;
mod encode;
mod key;
mod model;
mod parse;
mod serialize;
mod shape;
mod temporal;
#[cfg(test)]
mod tests;

use serde::de::DeserializeOwned;

pub use self::branches::Branches;
pub(crate) use self::decimal::big_to_text;
use self::model::Model;
pub(crate) use self::temporal::debezium_temporal;
use crate::compatibility::Check;
use crate::datum::Datum;
use crate::format::Language;
use crate::output::Output;
use crate::shape::Shape;
use crate::{Dependency, Numbers, RecordError, SchemaError, document};

pub(crate) struct Avro {
    model: Model,
    canonical: String,
    root_outline: String,
}

impl Avro {
    pub(crate) fn shape(&self) -> Shape {
        shape::shape(&self.model)
    }

    pub(crate) fn serialize(&self, datum: &Datum, out: &mut Vec<u8>) -> Result<(), RecordError> {
        serialize::serialize(&self.model, datum, out)
    }

    pub(crate) fn deserialize<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, RecordError> {
        deserialize::deserialize(&self.model, body)
    }

    pub(crate) fn decode_bare(
        &self,
        body: &[u8],
        out: &mut Output,
        origins: &mut Branches,
    ) -> Result<(), RecordError> {
        decode::decode(&self.model, body, Some(origins), out)
    }

    pub(crate) fn encode_bare(
        &self,
        json: &str,
        numbers: Numbers,
        origins: &Branches,
        out: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        encode::encode(&self.model, json, numbers, Some(origins), out)
    }
}

impl Language for Avro {
    fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Self, SchemaError> {
        let (model, mut root) = parse::parse(text, dependencies)?;
        let root_outline = key::outline_type(&root);
        canonical::rewrite(&mut root, false);
        Ok(Self { model, canonical: root.to_string(), root_outline })
    }

    fn canonical(&self) -> String {
        self.canonical.clone()
    }

    fn sorted(&self) -> String {
        let Ok(mut root) = document::parse(&self.canonical) else { return self.canonical() };
        root.sort_keys();
        canonical::rewrite(&mut root, true);
        root.to_string()
    }

    fn key(&self, _sorts: bool) -> Option<String> {
        Some(key::key(&self.model, &self.root_outline))
    }

    fn check_reads(&self, writer: &Self, check: &mut Check) {
        compatibility::check_reads(&self.model, &writer.model, check);
    }

    fn decode(&self, body: &[u8], out: &mut Output) -> Result<(), RecordError> {
        decode::decode(&self.model, body, None, out)
    }

    fn encode(
        &self,
        json: &str,
        _message: Option<&str>,
        numbers: Numbers,
        out: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        encode::encode(&self.model, json, numbers, None, out)
    }
}
