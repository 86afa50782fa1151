//! Inspects and updates the client's routing table, for programs that must not act on outdated metadata.

use super::{Admin, convert, denied};
use crate::{
    AdminError,
    routing::{RouteError, TopicRoute},
};
use futures_util::future::join_all;
use std::sync::Arc;

impl Admin {
    /// Returns the id of the topic to which this client sends requests for `name`, or `None` if there is no such topic. The id
    /// changes when the topic is deleted and created again. Sends no request if the client already uses the topic.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn routed_topic_id(&self, name: &str) -> Result<Option<String>, AdminError> {
        Ok(self.route_if_any(name).await?.map(|route| convert::topic_id(&route.topic_id)))
    }

    /// Like [`routed_topic_id`](Self::routed_topic_id), for the topic's number of partitions.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn routed_partition_count(&self, name: &str) -> Result<Option<u32>, AdminError> {
        Ok(self.route_if_any(name).await?.map(|route| route.partition_count()))
    }

    /// Looks up the routes of these topics together. Call it before working on many topics in turn: each first use of a topic
    /// otherwise makes a broker send the routes of all earlier ones again. A failure is left for that first use to report.
    pub async fn load_routes(&self, names: &[String]) {
        join_all(names.iter().map(|name| self.handle.core.route(name))).await;
    }

    async fn route_if_any(&self, name: &str) -> Result<Option<Arc<TopicRoute>>, AdminError> {
        match self.handle.core.route(name).await {
            Ok(route) => Ok(Some(route)),
            Err(RouteError::Missing) => Ok(None),
            Err(RouteError::Denied(reason)) => Err(denied(reason)),
            Err(RouteError::Unreachable(reason)) => Err(AdminError::Unreachable(reason)),
            Err(RouteError::Closed) => Err(AdminError::Closed),
        }
    }

    /// Updates the client's routes, including that of the topic `name`, to the newest metadata of any reachable broker. Later
    /// requests do not go to a leader that was deposed before this call. Returns false if no reachable broker has a quorum.
    ///
    /// # Errors
    /// See [`AdminError`].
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
        let Some(metadata_index) = self.current_metadata_index().await? else { return Ok(false) };
        self.routed_topic_id(name).await?;
        self.refresh_route(name, metadata_index).await;
        if self.handle.core.routing.table().metadata_index < metadata_index {
            return Err(AdminError::Unreachable("no broker sent the current routes in time".to_owned()));
        }
        Ok(true)
    }
}
