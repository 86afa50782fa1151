//! Inspects and updates the client's routing table, for programs that must not act on outdated metadata.

use super::{Admin, convert, invalid};
use crate::{AdminError, routing::RouteError};

impl Admin {
    /// Returns the id of the topic to which this client sends requests for `name`, or `None` if there is no such topic. The id
    /// changes when the topic is deleted and created again. Sends no request if the client already uses the topic.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn routed_topic_id(&self, name: &str) -> Result<Option<String>, AdminError> {
        match self.handle.core.route(name).await {
            Ok(route) => Ok(Some(convert::topic_id(&route.topic_id))),
            Err(RouteError::Missing) => Ok(None),
            Err(RouteError::Denied(reason)) => Err(invalid(reason)),
            Err(RouteError::Unreachable(reason)) => Err(AdminError::Unreachable(reason)),
            Err(RouteError::Closed) => Err(AdminError::Closed),
        }
    }

    /// Updates the client's routes, including that of the topic `name`, to the newest metadata of any reachable broker. Later
    /// requests do not go to a leader that was deposed before this call. Returns false if no reachable broker has a quorum.
    ///
    /// # Errors
    /// See [`AdminError`]. The caller must be allowed to describe the cluster.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(
    /// #     admin: cairn_client::Admin,
    /// #     stored_topic_id: String,
    /// # ) -> Result<(), cairn_client::Error> {
    /// if admin.sync_routes("orders").await? && admin.routed_topic_id("orders").await? != Some(stored_topic_id) {
    ///     println!("the topic was deleted or recreated, so the stored offsets are invalid");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn sync_routes(&self, name: &str) -> Result<bool, AdminError> {
        let status = self.cluster_status().await?;
        if status.quorum_loss.is_some() || status.quorum.leader.is_none() {
            return Ok(false);
        }
        self.routed_topic_id(name).await?;
        self.refresh_route(name, status.metadata_index).await;
        if self.handle.core.routing.table().metadata_index < status.metadata_index {
            return Err(AdminError::Unreachable("no broker sent the current routes in time".to_owned()));
        }
        Ok(true)
    }
}
