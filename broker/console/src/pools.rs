//! Reads a pool of functions with the caller's permissions, for the API and the diagnosis.

use crate::{
    caller::{Caller, GATHER_TIMEOUT, off_thread},
    methods::{DECRYPT_TEXTS, READ},
    problem::{Problem, Result},
};
use cairn_doctor::{PoolReader, decryption_request};
use cairn_pool::Pool;
use cairn_proto::v1::{ErrorCode, ReadRecordsResponse};
use tokio::time::timeout;

/// The number of pools that one listener holds in memory at a time.
pub(crate) const READS_MAX: usize = 4;

impl Caller {
    /// Reads a pool, and reduces it with `summarize`. A missing topic counts as empty. Concurrent calls end together, because the
    /// timeout includes the wait for other reads.
    ///
    /// The broker decrypts what the caller may see of the errors and log lines of `function`, or else of the errors of all functions.
    pub(crate) async fn read_pool<T: Send + 'static>(
        &self,
        name: &str,
        function: Option<&str>,
        summarize: impl FnOnce(&Pool) -> T + Send + 'static,
    ) -> Result<T> {
        let read = async {
            let permit = self.shared.pool_reads.acquire().await.map_err(Problem::internal)?;
            let mut reader = PoolReader::new(name);
            while let Some(request) = reader.request() {
                let page = match self.call(READ, request).await {
                    Err(problem) if problem.is(ErrorCode::UnknownTopicOrPartition) => {
                        ReadRecordsResponse::default()
                    }
                    page => page?,
                };
                reader.accept(page).map_err(Problem::internal)?;
            }
            Ok::<_, Problem>((permit, reader))
        };
        let late = |_| Problem::new(ErrorCode::TimedOut, "the read of the pool's topics timed out");
        let (_permit, reader) = timeout(GATHER_TIMEOUT, read).await.map_err(late)??;
        let mut pool = off_thread(move || reader.finish()).await?;
        for batch in pool.take_encrypted_texts(function) {
            let request = decryption_request(&batch);
            // A failure must not hide the functions' states, and each text still has its summary.
            let Ok(response) = self.call(DECRYPT_TEXTS, request).await else { break };
            batch.on_decrypted(response.texts);
        }
        off_thread(move || summarize(&pool)).await
    }
}
