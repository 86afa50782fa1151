//! What a handler receives and returns.

use super::{Shared, metadata_refresh::AssignmentMode};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_proto::kafka::{ApiKey, DecodeError, EncodeError};
use cairn_service::{Access, AdmissionError, ClusterView, Context, Denial, MemoryPermit};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::oneshot;

/// Why a request gets no response. The connection must close.
#[derive(Debug, thiserror::Error)]
pub(super) enum DispatchError {
    #[error("{} version {version} is not supported", api_name(*api))]
    Unsupported { api: i16, version: i16 },
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("cannot encode the response: {0}")]
    Encode(#[from] EncodeError),
    #[error("a batch with acks=0 was rejected")]
    NoAckRejected,
    #[error("an EndTxn request came on an older connection than its transaction")]
    StaleConnection,
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
}

/// Returns an API's name, or its key if this broker does not know it.
pub(super) fn api_name(key: i16) -> String {
    ApiKey::from_number(key).map_or_else(|| format!("API {key}"), |api| api.name().to_owned())
}

/// Identifies the request that a response belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyHeader {
    pub(super) correlation_id: i32,
    pub(super) version: i16,
}

/// The value of `throttle_time_ms`.
pub(super) fn throttle_time_ms(delay: Duration) -> i32 {
    i32::try_from(delay.as_millis()).unwrap_or(i32::MAX)
}

/// The context that a handler needs.
pub(super) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(super) context: Context,
    pub(super) version: i16,
    /// A number that is higher for each new connection.
    pub(super) connection: u64,
    pub(super) correlation_id: i32,
    pub(super) api: i16,
    pub(super) request_bytes: usize,
    /// The request's memory permit, unless a handler has taken it.
    pub(super) memory: Mutex<Option<MemoryPermit>>,
    /// Set for a commit that the connection's next commit waits for.
    pub(super) on_submitted: Mutex<Option<oneshot::Sender<()>>>,
    pub(super) is_stale: AtomicBool,
    /// The response may hold memory of the remote cache until it is sent.
    pub(super) reads_remote: AtomicBool,
    /// The partition that the connection's next sessionless fetch reads first, because the last one had no room for it.
    pub(super) starved: Mutex<Option<TopicPartition>>,
    /// Applies only to the heartbeat of a share group.
    pub(super) assignment: AssignmentMode,
}

impl Call {
    /// The cluster as the client may see it.
    pub(super) fn view(&self) -> Result<ClusterView<'_>, AdmissionError> {
        self.shared.broker.view(&self.context)
    }

    /// The client's address as Kafka's tools display it for a group member.
    pub(super) fn client_host(&self) -> String {
        let address = self.context.principal.address();
        address.map(|peer| format!("/{}", peer.ip().to_canonical())).unwrap_or_default()
    }

    /// Checks a permission of the client.
    pub(super) fn authorize(&self, access: Access<'_>) -> Result<(), Box<Denial>> {
        self.shared.broker.security().permissions(&self.context.principal).check(access)
    }

    /// The call's context with the client's timeout as its deadline. A timeout of 0 or less sets no deadline.
    pub(super) fn context_with_timeout(&self, timeout_ms: i32) -> Context {
        let timeout = u64::try_from(timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0);
        let end =
            |timeout_ms| self.shared.broker.clock().now().0.saturating_add(Duration::from_millis(timeout_ms));
        Context { deadline: timeout.map(|timeout_ms| Monotonic(end(timeout_ms))), ..self.context.clone() }
    }

    /// Takes the request's memory permit, for a handler that passes it on with the request.
    pub(super) fn take_memory(&self) -> Option<MemoryPermit> {
        self.memory.lock().take()
    }

    /// Lets the connection start its next commit, because this one has its position in the log.
    pub(super) fn report_submitted(&self) {
        if let Some(sender) = self.on_submitted.lock().take() {
            let _ = sender.send(());
        }
    }

    /// Closes the connection instead of responding. A client that still uses it repeats the request on a new one.
    pub(super) fn close_connection(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }
}
