//! Starts erasures and follows their progress, for `cairn topic erase`.

use super::{Admin, check_code};
use crate::{AdminError, response::Answer, retry::code_of};
use cairn_proto::v1::{
    DescribeErasureRequest, ErasureResponse, ErrorCode, StartErasureRequest, erasures_client::ErasuresClient,
};

impl Answer for ErasureResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (code_of(self.error), &self.message)
    }
}

impl Admin {
    /// Starts to remove a compacted topic's superseded records from all disks and from the remote store.
    ///
    /// # Errors
    /// See [`AdminError`].
    #[doc(hidden)]
    pub async fn start_erasure(
        &self,
        topic: &str,
        validate_only: bool,
    ) -> Result<ErasureResponse, AdminError> {
        let call = self.request_with_quorum(true, |channel| {
            let request = StartErasureRequest { topic: topic.to_owned(), validate_only };
            async move { ErasuresClient::new(channel).start_erasure(request).await }
        });
        checked(topic, call.await?)
    }

    /// Returns the progress of the erasure that [`Admin::start_erasure`] gave this id.
    ///
    /// # Errors
    /// See [`AdminError`].
    #[doc(hidden)]
    pub async fn describe_erasure(&self, topic: &str, id: u64) -> Result<ErasureResponse, AdminError> {
        let call = self.request_with_quorum(true, |channel| {
            let request = DescribeErasureRequest { topic: topic.to_owned(), id };
            async move { ErasuresClient::new(channel).describe_erasure(request).await }
        });
        checked(topic, call.await?)
    }
}

fn checked(topic: &str, response: ErasureResponse) -> Result<ErasureResponse, AdminError> {
    check_code(topic, response.error, response.message.clone())?;
    Ok(response)
}
