//! Passes another broker's call on to its target, frame by frame and without decoding it.
//!
//! Invariants: a call takes at most one relay, and goes only to the registered address of a broker. A relay reports a call as
//! undelivered only if the target certainly did not serve it.

use super::{
    channels::{Channels, Purpose},
    routed::{RELAY_HEADER, RoutedChannels, UNDELIVERED_HEADER, abortable},
    transport::failure,
};
use cairn_base::ids::BrokerId;
use cairn_proto::identity::is_misrouted;
use cairn_quorum::TransportError;
use cairn_service::{Certificates, PeerRouter};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response},
    metadata::MetadataValue,
};

/// Most relayed calls are reads that wait for records. HTTP/2 flow control bounds the memory of each.
const CALLS_MAX: usize = 4096;

/// The relay of one broker.
#[derive(Debug)]
pub(crate) struct Relay {
    channels: Channels,
    calls: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Relay {
    /// Connects on first use. Cancelling `stop` fails the calls in flight, which would otherwise delay a shutdown.
    pub(crate) fn new(certificates: Certificates, stop: CancellationToken) -> Self {
        Self { channels: Channels::new(certificates), calls: Arc::new(Semaphore::new(CALLS_MAX)), stop }
    }

    /// Returns the target's response. `router` is `None` while this broker is starting.
    pub(crate) async fn pass_on(
        &self,
        router: Option<PeerRouter>,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        // Without the header, the target does not pass the call on again.
        let header = request.headers_mut().remove(RELAY_HEADER);
        let target = header.as_ref().and_then(|id| id.to_str().ok()?.parse::<u32>().ok());
        let target = target.ok_or_else(|| {
            Status::invalid_argument(format!("the header {RELAY_HEADER} must be a broker id"))
        })?;
        let router = router.ok_or_else(|| undelivered("it is starting".into()))?;
        let permit = Arc::clone(&self.calls).try_acquire_owned();
        let permit = permit.map_err(|_full| undelivered(format!("it carries {CALLS_MAX} calls already")))?;
        let route = router.onward_route(BrokerId(target)).map_err(undelivered)?;
        let address = route.hop.address.clone();
        let channels = RoutedChannels { direct: self.channels.clone(), router: Some(router) };
        let channel = channels.along(route, Purpose::Records).map_err(undelivered)?;
        let response = self.stop.run_until_cancelled(channel.send(request)).await.ok_or_else(stopping)?;
        let response = response.map_err(|status| relay_failure(&address, &status))?;
        // The caller would take the target's own status as a fault of its connection to this relay.
        if let Some(status) = Status::from_header_map(response.headers()).filter(is_misrouted) {
            return Err(relay_failure(&address, &status));
        }
        let stop = self.stop.clone();
        let stopped = async move {
            let _permit = permit;
            stop.cancelled().await;
            stopping()
        };
        Ok(response.map(|body| abortable(body, Box::pin(stopped))))
    }
}

fn relay_failure(address: &str, status: &Status) -> Status {
    match failure(address, status) {
        error @ TransportError::Unreachable { .. } => undelivered(error.to_string()),
        error => Status::unavailable(format!("a relay lost the call: {error}")),
    }
}

fn undelivered(reason: String) -> Status {
    let mut status = Status::unavailable(format!("a relay could not deliver the call: {reason}"));
    status.metadata_mut().insert(UNDELIVERED_HEADER, MetadataValue::from_static("true"));
    status
}

fn stopping() -> Status {
    Status::unavailable("the broker that relays the call is stopping")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::identity::{BROKER_HEADER, check};
    use tonic::{
        ConnectError,
        codegen::http::{HeaderMap, HeaderValue},
    };

    /// Returns what the caller concludes from the relay's response to this failure.
    fn seen_by_caller(status: &Status) -> TransportError {
        let response = relay_failure("target", status).into_http::<Body>();
        let received = Status::from_header_map(response.headers()).unwrap();
        assert!(!is_misrouted(&received));
        failure("relay", &received)
    }

    #[test]
    fn caller_learns_whether_the_target_may_have_served_the_call() {
        let refused = Status::from_error(Box::new(ConnectError("refused".into())));
        assert!(matches!(seen_by_caller(&refused), TransportError::Unreachable { .. }));
        let mut headers = HeaderMap::new();
        headers.insert(BROKER_HEADER, HeaderValue::from_static("2"));
        let misrouted = check(&headers, None, 3).unwrap_err();
        assert!(matches!(seen_by_caller(&misrouted), TransportError::Unreachable { .. }));
        let reset = Status::from_error("connection reset".into());
        assert!(matches!(seen_by_caller(&reset), TransportError::NoResponse { .. }));
    }
}
