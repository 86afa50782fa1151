//! Field types that are encoded like another type.

use super::{
    error::{DecodeError, EncodeError},
    form::Form,
    primitives::Wire,
    reader::Reader,
    sample::Entropy,
    sink::Sink,
};
use bytes::Bytes;
use std::fmt;

/// Bytes that `Debug` does not print.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretBytes(pub Bytes);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretBytes(..)")
    }
}

/// A 64-bit floating-point number. Two are equal if their bits are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Double(i64);

impl From<f64> for Double {
    fn from(number: f64) -> Self {
        Self(number.to_bits().cast_signed())
    }
}

impl From<Double> for f64 {
    fn from(number: Double) -> Self {
        Self::from_bits(number.0.cast_unsigned())
    }
}

macro_rules! encoded_as {
    ($($wrapper:ident($inner:ty)),*) => {$(
        impl Wire for $wrapper {
            fn bytes_min(form: Form) -> usize {
                <$inner>::bytes_min(form)
            }

            fn decode(reader: &mut Reader, form: Form) -> Result<Self, DecodeError> {
                <$inner>::decode(reader, form).map(Self)
            }

            fn encode(&self, sink: &mut Sink, form: Form) -> Result<(), EncodeError> {
                self.0.encode(sink, form)
            }

            fn sample(entropy: &mut Entropy<'_>, form: Form) -> Self {
                Self(<$inner>::sample(entropy, form))
            }
        }
    )*};
}

encoded_as!(SecretBytes(Bytes), Double(i64));
