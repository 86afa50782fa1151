//! Lists the settings of all queues and consumer groups.

use super::{Admin, call_error, check_code};
use crate::{AdminError, config::DECODED_MESSAGE_BYTES_MAX};
use cairn_proto::v1::{self, group_settings_client::GroupSettingsClient};
use std::collections::BTreeMap;

/// The result of [`Admin::list_group_settings`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSettingsList {
    /// The settings that each group has set, by the group's name.
    pub groups: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether the list omits groups whose settings this client may not describe.
    pub has_hidden_groups: bool,
}

impl Admin {
    /// Returns the own settings of every queue and consumer group that has any. Such a group need not exist.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// for (group, settings) in admin.list_group_settings().await?.groups {
    ///     for (name, value) in settings {
    ///         println!("{group}: {name}={value}");
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn list_group_settings(&self) -> Result<GroupSettingsList, AdminError> {
        let core = &self.handle.core;
        let call = core.request_any(true, |channel| async move {
            let mut client =
                GroupSettingsClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
            client.list_group_settings(v1::ListGroupSettingsRequest {}).await
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let reply = reply.map_err(|error| call_error(&error))?;
        check_code("", reply.error, reply.message)?;
        let groups = reply.groups.into_iter().map(|own| (own.group, own.values.into_iter().collect()));
        Ok(GroupSettingsList { groups: groups.collect(), has_hidden_groups: reply.has_hidden_groups })
    }
}
