//! The `api_table!` macro, which generates the enums of the API keys, the requests and the responses.

use super::{
    error::{DecodeError, DecodeProblem, EncodeError, EncodeProblem},
    form::Form,
    primitives::Wire,
    reader::Reader,
    sink::Sink,
};

/// The first flexible version of an API that has none (KIP-482).
pub(super) const NEVER: i16 = i16::MAX;

/// One API's row in the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) number: i16,
    pub(super) name: &'static str,
    pub(super) version_min: i16,
    pub(super) version_max: i16,
    pub(super) advertised_min: i16,
    pub(super) flexible_from: i16,
}

/// Decodes a body that extends to the end of the frame. `form` is `None` if the version is not served.
pub(super) fn decode_in<B: Wire>(
    reader: &mut Reader,
    version: i16,
    form: Option<Form>,
) -> Result<B, DecodeError> {
    let Some(form) = form else { return Err(reader.error(DecodeProblem::Version { version })) };
    let body = B::decode(reader, form)?;
    reader.finish()?;
    Ok(body)
}

/// Encodes a body of the named API. `form` is `None` if the version is not served.
pub(super) fn encode_in<B: Wire>(
    body: &B,
    api: &'static str,
    version: i16,
    form: Option<Form>,
    sink: &mut Sink,
) -> Result<(), EncodeError> {
    body.encode(sink, form.ok_or(EncodeError { field: api, problem: EncodeProblem::Version { version } })?)
}

/// Defines the APIs, in ascending key order, and implements `Message` for their bodies. A row is
/// `Name = key, served versions [advertised from], flexible from, module::{request, response}`.
macro_rules! api_table {
    ($(
        $name:ident = $number:literal, $min:literal - $max:literal $(advertised $advertised:literal)?,
        $flexible:expr, $module:ident::{$request:ident, $response:ident};
    )*) => {
        /// A Kafka API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $(
                #[doc = concat!("Number ", $number, ", served in versions ", $min, " to ", $max, ".")]
                $name = $number,
            )*
        }

        impl ApiKey {
            /// All APIs, in ascending key order.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            fn row(self) -> super::api_table::Row {
                match self {
                    $(Self::$name => super::api_table::Row {
                        number: $number,
                        name: stringify!($name),
                        version_min: $min,
                        version_max: $max,
                        advertised_min: [$($advertised,)? $min][0],
                        flexible_from: $flexible,
                    },)*
                }
            }

            /// Returns the API with this key, or `None` if it is not supported.
            #[must_use]
            pub fn from_number(number: i16) -> Option<Self> {
                Self::ALL.iter().copied().find(|api| api.number() == number)
            }

            /// Returns the API key used on the wire.
            #[must_use]
            pub fn number(self) -> i16 {
                self.row().number
            }

            /// Returns the API's name in the protocol.
            #[must_use]
            pub fn name(self) -> &'static str {
                self.row().name
            }

            /// Returns the versions that the codec supports.
            #[must_use]
            pub fn served(self) -> std::ops::RangeInclusive<i16> {
                self.row().version_min..=self.row().version_max
            }

            /// Returns the versions listed in an ApiVersions response: the served ones, plus any lower ones that some clients
            /// need to see.
            #[must_use]
            pub fn advertised(self) -> std::ops::RangeInclusive<i16> {
                self.row().advertised_min..=self.row().version_max
            }

            /// Whether the version has compact lengths and tagged fields (KIP-482), in its body and in its headers.
            #[must_use]
            pub fn flexible(self, version: i16) -> bool {
                version >= self.row().flexible_from
            }

            /// Returns the encoding of this version's bodies, or `None` if the version is not served.
            pub(super) fn form(self, version: i16) -> Option<super::form::Form> {
                let flexible = self.flexible(version);
                self.served().contains(&version).then_some(super::form::Form { version, flexible, nullable: false })
            }
        }

        impl std::fmt::Display for ApiKey {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.write_str(self.name())
            }
        }

        $(
            impl Message for super::$module::$request {
                const API: ApiKey = ApiKey::$name;
            }

            impl Request for super::$module::$request {
                type Response = super::$module::$response;
            }

            impl Message for super::$module::$response {
                const API: ApiKey = ApiKey::$name;
            }

            impl Response for super::$module::$response {}
        )*

        api_table! { @bodies #[doc = "The body of any request."] RequestBody, $($name super::$module::$request),* }
        api_table! { @bodies #[doc = "The body of any response."] ResponseBody, $($name super::$module::$response),* }
    };
    (@bodies $(#[$about:meta])* $any:ident, $($name:ident $body:ty),*) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq)]
        pub enum $any {
            $(
                #[doc = concat!("A body of the ", stringify!($name), " API.")]
                $name($body),
            )*
        }

        $(impl From<$body> for $any {
            fn from(body: $body) -> Self {
                Self::$name(body)
            }
        })*

        impl $any {
            /// Returns the API that the body belongs to.
            #[must_use]
            pub fn api(&self) -> ApiKey {
                match self {
                    $(Self::$name(_) => ApiKey::$name,)*
                }
            }

            /// Decodes the body that follows the header. The body must extend to the end of the frame.
            ///
            /// # Errors
            /// The version is not served, or the bytes are malformed. See [`DecodeProblem`](super::DecodeProblem).
            pub fn decode(api: ApiKey, version: i16, reader: &mut super::Reader) -> Result<Self, super::DecodeError> {
                match api {
                    $(ApiKey::$name => super::api_table::decode_in(reader, version, api.form(version)).map(Self::$name),)*
                }
            }

            pub(super) fn encode(&self, version: i16, sink: &mut super::sink::Sink) -> Result<(), super::EncodeError> {
                let api = self.api();
                match self {
                    $(Self::$name(body) => super::api_table::encode_in(body, api.name(), version, api.form(version), sink),)*
                }
            }

            /// Generates a body that is valid in this version, for tests and fuzzing. The result is deterministic in
            /// `entropy`, and any bytes work. Returns `None` if the version is not served.
            #[must_use]
            pub fn sample(api: ApiKey, version: i16, entropy: &[u8]) -> Option<Self> {
                let form = api.form(version)?;
                let mut entropy = super::sample::Entropy::new(entropy);
                Some(match api {
                    $(ApiKey::$name => Self::$name(super::primitives::Wire::sample(&mut entropy, form)),)*
                })
            }
        }
    };
}

pub(super) use api_table;
