//! The `Schemas` service: the schema registry. Each method calls the broker's method of the same name.

use super::{Services, metering::record_error_name, service_macro::grpc_service};
use cairn_coordinator::schemas::RegistryError;
use cairn_proto::{
    schemas::SchemaResponse,
    v1::{
        self,
        schemas_server::{Schemas, SchemasServer},
    },
};
use tonic::{Request, Response, Status};

/// Above the size limit of a schema, so that the registry can explain that limit.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Creates the service.
pub(super) fn server(services: &Services) -> SchemasServer<Services> {
    SchemasServer::new(services.clone()).max_decoding_message_size(REQUEST_BYTES_MAX)
}

macro_rules! schema_methods {
    ($(fn $method:ident($request:ty) -> $response:ty;)*) => {
        grpc_service! {
            impl Schemas for Services {
                $(fn $method($request) -> $response;)*
            }
        }

        impl Services {
            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let context = self.call_context(&request);
                let result = self.broker.schemas().$method(&context, request.into_inner()).await;
                Ok(Response::new(result.unwrap_or_else(|error| SchemaResponse::from_error(schema_error(&error)))))
            })*
        }
    };
}

schema_methods! {
    fn register_schema(v1::RegisterSchemaRequest) -> v1::RegisterSchemaResponse;
    fn find_schema(v1::FindSchemaRequest) -> v1::SchemaVersionResponse;
    fn check_schema(v1::CheckSchemaRequest) -> v1::CheckSchemaResponse;
    fn get_schema(v1::GetSchemaRequest) -> v1::GetSchemaResponse;
    fn get_schema_version(v1::GetSchemaVersionRequest) -> v1::SchemaVersionResponse;
    fn list_subjects(v1::ListSubjectsRequest) -> v1::ListSubjectsResponse;
    fn list_schema_versions(v1::ListSchemaVersionsRequest) -> v1::ListSchemaVersionsResponse;
    fn delete_schema_versions(v1::DeleteSchemaVersionsRequest) -> v1::DeleteSchemaVersionsResponse;
    fn get_schema_settings(v1::GetSchemaSettingsRequest) -> v1::SchemaSettingsResponse;
    fn alter_schema_settings(v1::AlterSchemaSettingsRequest) -> v1::SchemaSettingsResponse;
    fn adopt_schemas(v1::AdoptSchemasRequest) -> v1::AdoptSchemasResponse;
    fn repair_schemas(v1::RepairSchemasRequest) -> v1::RepairSchemasResponse;
}

/// Converts an error, and counts it for the current call's metrics.
fn schema_error(error: &RegistryError) -> v1::SchemaError {
    let error = v1::SchemaError::new(error.code(), error.to_string());
    record_error_name(match error.http_status() {
        403 => "PERMISSION_DENIED",
        404 => "NOT_FOUND",
        409 => "INCOMPATIBLE_SCHEMA",
        500.. => "REGISTRY_UNAVAILABLE",
        _ => "INVALID_REQUEST",
    });
    error
}
