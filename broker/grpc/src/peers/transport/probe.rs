//! Tests whether another broker accepts connections at its internal address, and measures the round trip. The probe opens
//! a connection of its own, so records in flight do not delay it and an established connection cannot hide a firewall.

use super::GrpcTransport;
use crate::peers::{
    channels::{Channel, expecting},
    dialer::Dialer,
};
use cairn_base::clock::SharedClock;
use cairn_proto::{identity::is_misrouted, v1::FailureCause};
use cairn_quorum::PeerAddress;
use cairn_service::Certificates;
use std::{error::Error, time::Duration};
use tonic::{Code, transport::Endpoint};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

/// The time limit for the connection and all round trips.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A busy machine delays some round trips, and a slow link delays all of them, so the probe keeps the shortest.
const ROUND_TRIPS_MAX: usize = 8;
/// A round trip below this ends the probe.
const FAST_ROUND_TRIP: Duration = Duration::from_millis(10);

/// Why a probe failed.
#[derive(Debug)]
pub(crate) struct ProbeError {
    pub(crate) cause: FailureCause,
    pub(crate) message: String,
}

impl From<String> for ProbeError {
    fn from(message: String) -> Self {
        Self { cause: FailureCause::Unspecified, message }
    }
}

impl GrpcTransport {
    /// Returns the shortest round trip to a broker.
    ///
    /// # Errors
    /// No round trip completed.
    pub(crate) async fn probe(
        peer: &PeerAddress,
        certificates: &Certificates,
        clock: &SharedClock,
    ) -> Result<Duration, ProbeError> {
        let mut shortest: Option<Duration> = None;
        let measure = async {
            let endpoint = Endpoint::from_shared(format!("http://{}", peer.address))
                .map_err(|error| root_cause(&error))?;
            let connected = endpoint.connect_with_connector(Dialer(certificates.clone())).await;
            let channel = Channel::new(connected.map_err(|error| root_cause(&error))?);
            let mut client = HealthClient::new(expecting(&channel, peer));
            for _ in 0..ROUND_TRIPS_MAX {
                let sent = clock.now();
                // The internal listener rejects this call at once, which is a round trip without side effects.
                match client.check(HealthCheckRequest::default()).await {
                    Err(status) if status.code() == Code::Unimplemented => {}
                    Err(status) if is_misrouted(&status) => {
                        return Err(ProbeError {
                            cause: FailureCause::of(&status),
                            message: status.message().to_owned(),
                        });
                    }
                    Err(status) => return Err(root_cause(&status).into()),
                    Ok(_) => {
                        return Err("the server at this address is not a broker's internal listener"
                            .to_owned()
                            .into());
                    }
                }
                let elapsed = clock.now().since(sent);
                shortest = Some(shortest.map_or(elapsed, |shortest| shortest.min(elapsed)));
                if elapsed < FAST_ROUND_TRIP {
                    break;
                }
            }
            Ok(())
        };
        let error = tokio::time::timeout(PROBE_TIMEOUT, measure).await.ok().and_then(Result::err);
        shortest.ok_or_else(|| {
            error.unwrap_or_else(|| ProbeError {
                cause: FailureCause::NoResponse,
                message: format!("no response within {PROBE_TIMEOUT:?}"),
            })
        })
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::{clock::SystemClock, ids::BrokerId};

    #[tokio::test]
    async fn probe_of_a_silent_listener_reports_a_timeout() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let peer = PeerAddress { address, broker: BrokerId(2), cluster: None };
        let clock = SystemClock::shared();
        let error = GrpcTransport::probe(&peer, &Certificates::default(), &clock).await.unwrap_err();
        assert_eq!(error.cause, FailureCause::NoResponse, "{error:?}");
    }
}
