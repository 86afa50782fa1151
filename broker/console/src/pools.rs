//! Reads a pool of functions with the caller's permissions, for the API and the diagnosis.

use crate::{
    caller::{Caller, GATHER_TIMEOUT, off_thread},
    methods::READ,
    problem::{Problem, Result},
};
use cairn_doctor::PoolReader;
use cairn_pool::Pool;
use cairn_proto::v1::{ErrorCode, ReadRecordsResponse};
use tokio::time::timeout;

/// The number of pools that one listener holds in memory at a time.
pub(crate) const READS_MAX: usize = 4;

impl Caller {
    /// Reads a pool, and reduces it with `summarize`. A missing topic counts as empty. Concurrent calls end together, because the
    /// timeout includes the wait for other reads.
    pub(crate) async fn read_pool<T: Send + 'static>(
        &self,
        name: &str,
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
        off_thread(move || summarize(&reader.finish())).await
    }
}
