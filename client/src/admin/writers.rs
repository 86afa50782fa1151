//! Compares the caller's permissions with those of a topic's writers.

use super::{Admin, check_code};
use crate::{AdminError, response::Answer, retry::code_of};
use cairn_proto::v1::{
    CompareWritersRequest, CompareWritersResponse, ErrorCode, writers_client::WritersClient,
};

impl Answer for CompareWritersResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (code_of(self.error), &self.message)
    }
}

impl Admin {
    /// Returns those of the topics `reads` and `writes` on which the caller has that permission, and a writer of `topic` may lack it.
    ///
    /// # Errors
    /// See [`AdminError`].
    #[doc(hidden)]
    pub async fn compare_writers(
        &self,
        topic: &str,
        reads: &[String],
        writes: &[String],
    ) -> Result<Vec<String>, AdminError> {
        let request =
            CompareWritersRequest { topic: topic.to_owned(), reads: reads.to_vec(), writes: writes.to_vec() };
        let call = self.request_with_quorum(true, |channel| {
            let request = request.clone();
            async move { WritersClient::new(channel).compare_writers(request).await }
        });
        let reply: CompareWritersResponse = call.await?;
        check_code("", reply.error, reply.message)?;
        Ok(reply.restricted)
    }
}
