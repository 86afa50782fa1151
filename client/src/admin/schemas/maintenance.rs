//! Operations on the registry's topic: inspection, adoption and repair.

use super::{
    SchemaError, SchemaRegistry,
    transport::{Method, first_client, method, second_client},
};
use cairn_proto::{v1, v2};

impl SchemaRegistry {
    /// Lists what `_schemas` has and the registry cannot serve, one sentence each. It works before and after an adoption.
    pub async fn losses(&self) -> Result<Vec<String>, SchemaError> {
        let request = v2::InspectSchemasRequest {};
        let reply: v2::InspectSchemasResponse =
            self.call(true, request, method!(second_client.inspect_schemas)).await?;
        Ok(reply.losses)
    }

    /// Takes over a `_schemas` topic from another registry or a mirror, which then cannot write to it. This cannot be undone.
    /// Returns false if the built-in registry already owns the topic. The registry rejects an adoption that has
    /// [`losses`](Self::losses).
    pub async fn adopt(&self) -> Result<bool, SchemaError> {
        self.send_adoption(false).await
    }

    /// Like [`adopt`](Self::adopt), without the check for losses.
    pub async fn adopt_accepting_data_loss(&self) -> Result<bool, SchemaError> {
        self.send_adoption(true).await
    }

    async fn send_adoption(&self, accept_data_loss: bool) -> Result<bool, SchemaError> {
        let method: Method<_, v1::AdoptSchemasResponse> = method!(second_client.adopt_schemas);
        Ok(self.call(false, v2::AdoptSchemasRequest { accept_data_loss }, method).await?.adopted)
    }

    /// Rewrites `_schemas` without its corrupt records. Returns the number of lost offsets, or `None` if nothing is corrupt.
    /// Without `accept_data_loss`, the registry rejects a repair that would lose any.
    pub async fn repair(&self, accept_data_loss: bool) -> Result<Option<u64>, SchemaError> {
        let request = v1::RepairSchemasRequest { accept_data_loss };
        let reply: v1::RepairSchemasResponse =
            self.call(false, request, method!(first_client.repair_schemas)).await?;
        Ok(reply.lost_offsets)
    }
}
