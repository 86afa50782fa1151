//! Sends the registry's calls. Those that `cairn.v2.Schemas` lacks go to `cairn.v1.Schemas`.

use super::{SchemaRegistry, types::SchemaError};
use crate::{AdminError, BrokerChannel, admin::call_error, response::Answer};
use cairn_proto::{
    schemas::SchemaResponse,
    v1::{self, ErrorCode},
    v2,
};
use std::{pin::Pin, sync::OnceLock};
use tonic::{Response, Status};

/// A response can hold every version of a subject.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

type Call<T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;
pub(super) type Method<R, T> = fn(BrokerChannel, R) -> Call<T>;

/// Builds a [`Method`] from a function that creates the client, and the name of its call.
macro_rules! method {
    ($client:ident.$method:ident) => {
        |channel, request| Box::pin(async move { $client(channel).$method(request).await })
    };
}

pub(super) use method;

pub(super) fn first_client(channel: BrokerChannel) -> v1::schemas_client::SchemasClient<BrokerChannel> {
    v1::schemas_client::SchemasClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

pub(super) fn second_client(channel: BrokerChannel) -> v2::schemas_client::SchemasClient<BrokerChannel> {
    v2::schemas_client::SchemasClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

struct Reply<T> {
    result: Result<T, v1::SchemaError>,
    /// Whether to send the request to the next broker, which may reach the registry's leader.
    tries_next: bool,
}

impl<T> Answer for Reply<T> {
    fn error(&self) -> (ErrorCode, &str) {
        (if self.tries_next { ErrorCode::ShuttingDown } else { ErrorCode::None }, "")
    }
}

impl SchemaRegistry {
    pub(super) async fn call<R: Clone, T: SchemaResponse>(
        &self,
        is_read: bool,
        request: R,
        method: Method<R, T>,
    ) -> Result<T, SchemaError> {
        let core = &self.admin.handle.core;
        let skipped = &OnceLock::new();
        let call = core.request_any(is_read, |channel| {
            let response = method(channel, request.clone());
            async move {
                let result = response.await?.into_inner().into_result();
                let tries_next = is_read && result.as_ref().is_err_and(v1::SchemaError::is_retriable);
                let reply = Reply { result, tries_next };
                if let Reply { result: Err(error), tries_next: true } = &reply {
                    skipped.get_or_init(|| error.clone());
                }
                Ok(Response::new(reply))
            }
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let result = match (reply.map_err(|error| call_error(&error)), skipped.get()) {
            (Err(AdminError::Unreachable(_)), Some(error)) => Err(error.clone()),
            (reply, _) => reply?.result,
        };
        result.map_err(|error| match (error.is_retriable(), is_read) {
            (true, true) => AdminError::Unreachable(error.message).into(),
            (true, false) => AdminError::OutcomeUnknown { reason: error.message }.into(),
            (false, _) => SchemaError::Rejected { code: error.code, message: error.message },
        })
    }
}
