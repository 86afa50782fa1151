//! Implements tonic's service traits without `#[async_trait]`, to shorten the build.
//!
//! The trait methods have lifetime bounds, under which rustc does not cache its proofs that a future is `Send`. The macro
//! therefore boxes each future in a function that has no bounds.

/// Implements a service trait. Each listed method calls the type's inherent `async fn` of the same name, or the one after `=`.
macro_rules! grpc_service {
    (impl $service:ident for $type:ty {
        $(type $stream:ident = $stream_type:ty;)*
        $(fn $method:ident($request:ty) -> $response:ty $(= $handler:ident)?;)*
    }) => {
        impl $service for $type {
            $(type $stream = $stream_type;)*

            $(fn $method<'service, 'call>(
                &'service self,
                request: tonic::Request<$request>,
            ) -> $crate::listener::service_macro::ResponseFuture<'call, $response>
            where
                'service: 'call,
                Self: 'call,
            {
                fn boxed(
                    service: &$type,
                    request: tonic::Request<$request>,
                ) -> $crate::listener::service_macro::ResponseFuture<'_, $response> {
                    Box::pin(grpc_service!(@handler $type, $($handler)? $method)(service, request))
                }
                boxed(self, request)
            })*
        }
    };
    (@handler $type:ty, $handler:ident $($method:ident)?) => {
        <$type>::$handler
    };
}

pub(super) use grpc_service;

/// The future that a method of a service trait returns.
pub(super) type ResponseFuture<'a, T> =
    futures_util::future::BoxFuture<'a, Result<tonic::Response<T>, tonic::Status>>;
