//! Request and response headers. A request header has the API key, version, correlation id and client id; a response
//! header echoes the correlation id. Flexible versions add tagged fields, except in the ApiVersions response header,
//! because the client does not yet know which versions the broker supports.

use super::{
    api::{ApiKey, Request, RequestBody, Response, ResponseBody, encode_body},
    error::{DecodeError, EncodeError},
    form::Form,
    frame::Frame,
    reader::Reader,
    sink::{Sink, TaggedFields},
};

/// The client id is a non-compact nullable string in every version.
const CLASSIC: Form = Form { version: 0, flexible: false, nullable: true };

/// A request header: version 1, or version 2, which adds tagged fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API key, which may be unsupported.
    pub api_key: i16,
    /// The version of the request and its response, which may be unsupported.
    pub api_version: i16,
    /// Chosen by the client and echoed in the response.
    pub correlation_id: i32,
    /// The client's `client.id`.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Decodes a header. If the API or version is not served (see [`RequestHeader::api`]), decoding stops before the
    /// client id, because the rest has an unknown format. That is enough to respond to an ApiVersions request of an
    /// unknown version.
    ///
    /// # Errors
    /// The header is truncated or malformed.
    pub fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut header = Self {
            api_key: reader.field("RequestHeader.api_key", CLASSIC)?,
            api_version: reader.field("RequestHeader.api_version", CLASSIC)?,
            correlation_id: reader.field("RequestHeader.correlation_id", CLASSIC)?,
            client_id: None,
        };
        if let Some(is_flexible) = header.is_flexible() {
            header.client_id = reader.field("RequestHeader.client_id", CLASSIC)?;
            if is_flexible {
                reader.tagged_fields("RequestHeader", |_, _| Ok(false))?;
            }
        }
        Ok(header)
    }

    /// Returns the API, or `None` if the API or this version of it is not served.
    #[must_use]
    pub fn api(&self) -> Option<ApiKey> {
        ApiKey::from_number(self.api_key).filter(|api| api.served().contains(&self.api_version))
    }

    /// Returns `None` if the API or its version is not served.
    fn is_flexible(&self) -> Option<bool> {
        self.api().map(|api| api.flexible(self.api_version))
    }

    fn encode(&self, sink: &mut Sink) -> Result<(), EncodeError> {
        sink.field("RequestHeader.api_key", &self.api_key, CLASSIC)?;
        sink.field("RequestHeader.api_version", &self.api_version, CLASSIC)?;
        sink.field("RequestHeader.correlation_id", &self.correlation_id, CLASSIC)?;
        sink.field("RequestHeader.client_id", &self.client_id, CLASSIC)?;
        if self.is_flexible() == Some(true) {
            sink.put_tagged_fields(TaggedFields::default());
        }
        Ok(())
    }
}

/// A response header: version 0, or version 1, which adds tagged fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseHeader {
    /// The correlation id of the request.
    pub correlation_id: i32,
}

impl ResponseHeader {
    /// Decodes the header of a response of this API and version.
    ///
    /// # Errors
    /// The header is truncated or malformed.
    pub fn decode(reader: &mut Reader, api: ApiKey, version: i16) -> Result<Self, DecodeError> {
        let correlation_id = reader.field("ResponseHeader.correlation_id", CLASSIC)?;
        if Self::tagged(api, version) {
            reader.tagged_fields("ResponseHeader", |_, _| Ok(false))?;
        }
        Ok(Self { correlation_id })
    }

    fn encode(self, sink: &mut Sink, api: ApiKey, version: i16) -> Result<(), EncodeError> {
        sink.field("ResponseHeader.correlation_id", &self.correlation_id, CLASSIC)?;
        if Self::tagged(api, version) {
            sink.put_tagged_fields(TaggedFields::default());
        }
        Ok(())
    }

    fn tagged(api: ApiKey, version: i16) -> bool {
        api != ApiKey::ApiVersions && api.flexible(version)
    }
}

/// Encodes a complete response frame.
///
/// # Errors
/// The version is not served or cannot represent the body. See [`super::EncodeProblem`].
pub fn response_frame<R: Response>(
    correlation_id: i32,
    version: i16,
    body: &R,
) -> Result<Frame, EncodeError> {
    let mut sink = Sink::for_frame();
    ResponseHeader { correlation_id }.encode(&mut sink, R::API, version)?;
    encode_body(body, version, &mut sink)?;
    sink.into_frame()
}

/// Encodes a complete request frame.
///
/// # Errors
/// The version is not served or cannot represent the body. See [`super::EncodeProblem`].
pub fn request_frame<R: Request>(
    correlation_id: i32,
    client_id: Option<&str>,
    version: i16,
    body: &R,
) -> Result<Frame, EncodeError> {
    let mut sink = Sink::for_frame();
    request_header(R::API, version, correlation_id, client_id).encode(&mut sink)?;
    encode_body(body, version, &mut sink)?;
    sink.into_frame()
}

fn request_header(
    api: ApiKey,
    api_version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> RequestHeader {
    RequestHeader {
        api_key: api.number(),
        api_version,
        correlation_id,
        client_id: client_id.map(str::to_owned),
    }
}

impl ResponseBody {
    /// Encodes a complete response frame, like [`response_frame`].
    ///
    /// # Errors
    /// See [`response_frame`].
    pub fn frame(&self, correlation_id: i32, version: i16) -> Result<Frame, EncodeError> {
        let mut sink = Sink::for_frame();
        ResponseHeader { correlation_id }.encode(&mut sink, self.api(), version)?;
        self.encode(version, &mut sink)?;
        sink.into_frame()
    }
}

impl RequestBody {
    /// Encodes a complete request frame, like [`request_frame`].
    ///
    /// # Errors
    /// See [`request_frame`].
    pub fn frame(
        &self,
        correlation_id: i32,
        client_id: Option<&str>,
        version: i16,
    ) -> Result<Frame, EncodeError> {
        let mut sink = Sink::for_frame();
        request_header(self.api(), version, correlation_id, client_id).encode(&mut sink)?;
        self.encode(version, &mut sink)?;
        sink.into_frame()
    }
}
