//! Typed keys and values with registered schemas, in the wire format of Confluent's serializers.
//!
//! | feature | Rust types |
//! |---|---|
//! | `avro` | serde's `Serialize` and `Deserialize` |
//! | `json-schema` | serde's `Serialize` and `Deserialize` |
//! | `protobuf` | prost's `Message` and `Name` |
//!
//! Start with [`SchemaRegistry::value_serializer`](crate::SchemaRegistry::value_serializer) and
//! [`SchemaRegistry::value_deserializer`](crate::SchemaRegistry::value_deserializer). `examples/avro.rs` is a complete program.
//!
//! # Avro's types
//!
//! | Avro | Rust |
//! |---|---|
//! | `int`, `long`, `float`, `double` | any number type; a value that would overflow or be rounded is an error |
//! | dates, times and timestamps | an integer in the schema's unit, or a type that serializes as one |
//! | `decimal`, `big-decimal` | a string such as `"12.50"`, or a type that serializes as one |
//! | `string`, `uuid` | `String`, or a type that serializes as one |
//! | `bytes`, `fixed` | `Vec<u8>`, `[u8; N]`, or a type that serializes as bytes |
//! | `array`, `map`, `record` | a sequence, a map with string keys, a struct |
//! | `enum` | an enum whose variants have the symbols' names |
//! | a union with `null` | `Option` |
//! | any other union | an enum whose variants have the branches' names, such as `Long(i64)` and `Card(Card)` |
//!
//! # Schema evolution
//!
//! A record is decoded with the schema that it was written with, and your type takes the place of the reader's schema.
//! Fields that your type lacks are skipped. With serde, a field that older records lack needs `#[serde(default)]`, or is
//! `None` if it is an `Option`: the defaults of later Avro schemas do not apply. `#[serde(alias)]` reads a renamed field, and
//! `#[serde(other)]` an unknown symbol or branch.

mod cache;
#[cfg(any(feature = "avro", feature = "json-schema", feature = "protobuf"))]
mod deserializer;
mod error;
#[doc(hidden)]
pub mod resolver;
#[cfg(any(feature = "avro", feature = "json-schema", feature = "protobuf"))]
mod serializer;
#[cfg(test)]
#[cfg(all(feature = "avro", feature = "json-schema", feature = "protobuf"))]
mod tests;

#[doc(hidden)]
pub use cache::{Parsed, SchemaCache};
#[cfg(any(feature = "avro", feature = "json-schema", feature = "protobuf"))]
pub use deserializer::{Deserializer, DeserializerBuilder};
pub use error::TypedError;
#[cfg(any(feature = "avro", feature = "json-schema", feature = "protobuf"))]
pub use serializer::{Serializer, SerializerBuilder};
