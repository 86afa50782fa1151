//! The calls of `cairn.v1.Schemas` that `cairn.v2.Schemas` extends. Each converts its messages.
//!
//! Both versions use the same field numbers.

use super::Result;
use crate::{Context, Schemas};
use cairn_proto::{schemas::convert, v1};

macro_rules! converted {
    ($(fn $method:ident($request:ty) -> $response:ty = $current:ident;)*) => {
        impl Schemas {
            $(
                #[doc = concat!("[`Self::", stringify!($current), "`] with the messages of `cairn.v1.Schemas`.")]
                pub async fn $method(&self, context: &Context, request: $request) -> Result<$response> {
                    let response = self.$current(context, convert(&request)).await?;
                    Ok(convert(&response))
                }
            )*
        }
    };
}

converted! {
    fn register_schema(v1::RegisterSchemaRequest) -> v1::RegisterSchemaResponse = register;
    fn find_schema(v1::FindSchemaRequest) -> v1::SchemaVersionResponse = find;
    fn check_schema(v1::CheckSchemaRequest) -> v1::CheckSchemaResponse = check;
    fn get_schema(v1::GetSchemaRequest) -> v1::GetSchemaResponse = get;
    fn get_schema_version(v1::GetSchemaVersionRequest) -> v1::SchemaVersionResponse = get_version;
    fn list_schema_versions(v1::ListSchemaVersionsRequest) -> v1::ListSchemaVersionsResponse = list_versions;
    fn get_schema_settings(v1::GetSchemaSettingsRequest) -> v1::SchemaSettingsResponse = get_settings;
    fn alter_schema_settings(v1::AlterSchemaSettingsRequest) -> v1::SchemaSettingsResponse = alter_settings;
    fn adopt_schemas(v1::AdoptSchemasRequest) -> v1::AdoptSchemasResponse = adopt;
}
