//! Cluster status and quorum administration. Only a broker itself knows the state of its disks, so the client queries
//! all brokers concurrently. A broker that does not respond in time is reported without those details.

use super::{
    Admin, ClusterStatus, FeatureLevelStatus, QuorumDescription, call_error, check_code, convert,
    feature_level,
};
use crate::{
    AdminError, BrokerChannel, clock,
    connection::{CallError, admin_client, call, cluster_client},
    retry::{RETRY_BACKOFF, code_of},
};
use cairn_proto::v1::{
    self, AddVoterRequest, ChangeVotersResponse, DescribeQuorumRequest, ErrorCode, RemoveVoterRequest,
    StatusRequest, admin_client::AdminClient,
};
use futures_util::future::join_all;
use std::time::Duration;
use tonic::{Request, Response, Status, metadata::MetadataValue};

/// How long to wait for each remaining broker after the first has responded.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Returns the cluster's status.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let status = admin.cluster_status().await?;
    /// println!("{} of {} partitions have no leader", status.partitions_without_leader, status.partitions);
    /// for problem in status.problems {
    ///     println!("{problem}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn cluster_status(&self) -> Result<ClusterStatus, AdminError> {
        self.authorized_status().await.map(convert::cluster)
    }

    /// Returns the cluster's status together with its feature level, from the same responses.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn cluster_status_and_level(&self) -> Result<(ClusterStatus, FeatureLevelStatus), AdminError> {
        let status = self.authorized_status().await?;
        let level = feature_level::from_status(&status);
        Ok((convert::cluster(status), level))
    }

    /// Returns the cluster's feature level, as one broker knows it. It needs no permission, but a broker of release 0.3.0
    /// reports level 1 to a caller that may not describe the cluster.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn feature_level(&self) -> Result<u32, AdminError> {
        let status = self.any_status(|| Request::new(StatusRequest {})).await?;
        Ok(feature_level::from_status(&status).level)
    }

    async fn any_status(
        &self,
        request: fn() -> Request<StatusRequest>,
    ) -> Result<v1::StatusResponse, AdminError> {
        let core = &self.handle.core;
        let request =
            core.request_any(true, |channel| async move { cluster_client(channel).status(request()).await });
        let status = tokio::select! {
            () = core.stop.cancelled() => return Err(AdminError::Closed),
            reply = request => reply.map_err(|error| call_error(&error))?,
        };
        check_code("", status.error, status.message.clone())?;
        core.observe_brokers(status.brokers.len());
        Ok(status)
    }

    /// Fails for a caller that may not describe the cluster.
    async fn authorized_status(&self) -> Result<v1::StatusResponse, AdminError> {
        let status = self.merged_status().await?;
        denial(&status).map_or(Ok(status), Err)
    }

    /// Returns the newest metadata index among the reachable brokers that have a quorum, or `None` if there is no such broker.
    pub(super) async fn current_metadata_index(&self) -> Result<Option<u64>, AdminError> {
        let status = self.merged_status().await?;
        Ok(has_quorum(&status).then_some(status.metadata_index))
    }

    /// Returns the brokers that are neither fenced nor shutting down. Returns none if the responding broker has no quorum,
    /// because its metadata may then list dead brokers as running.
    pub(super) async fn running_brokers(&self) -> Result<Vec<u32>, AdminError> {
        let status = self.any_status(quorum_check_request).await?;
        let is_current = has_quorum(&status) && !status.is_waiting;
        let running =
            status.brokers.iter().filter(|broker| is_current && !broker.fenced && !broker.shutting_down);
        Ok(running.map(|broker| broker.broker_id).collect())
    }

    /// A caller that may not describe the cluster gets only the brokers' addresses, the metadata index, the feature level and an
    /// empty quorum loss.
    pub(super) async fn merged_status(&self) -> Result<v1::StatusResponse, AdminError> {
        let mut status = self.any_status(quorum_check_request).await?;
        if status.is_waiting && status.quorum_loss.is_none() {
            status.problems.push(
                "the broker that responded is still starting, so its metadata may be out of date".into(),
            );
        }
        // A broker without a gRPC address cannot be queried.
        let is_silent = |broker: &&v1::BrokerStatus| {
            broker.version.is_empty() && !broker.fenced && !broker.grpc_address.is_empty()
        };
        let silent: Vec<v1::BrokerStatus> = status.brokers.iter().filter(is_silent).cloned().collect();
        for (broker, report) in
            silent.iter().zip(join_all(silent.iter().map(|broker| self.fetch_status(broker))).await)
        {
            let address = &broker.grpc_address;
            match report {
                Ok(report) => merge(&mut status, report),
                Err(reason) => status.problems.push(format!(
                    "the broker at {address} does not answer clients: check its log, and that {address} is reachable \
                     from here ({reason})"
                )),
            }
        }
        Ok(status)
    }

    async fn fetch_status(&self, broker: &v1::BrokerStatus) -> Result<v1::StatusResponse, String> {
        let address = self.handle.core.broker_address(&broker.grpc_address);
        let channel = self.handle.core.connections.channel_to(broker.broker_id, &address);
        let mut client = cluster_client(channel.map_err(|error| error.to_string())?);
        let status = call(&address, STATUS_TIMEOUT, client.status(quorum_check_request())).await;
        status.map_err(|error| error.reason().to_owned())
    }

    /// Returns the voters and observers of the metadata quorum.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, AdminError> {
        let request = |mut client: AdminClient<BrokerChannel>| async move {
            client.describe_quorum(DescribeQuorumRequest {}).await
        };
        let reply = self.request(true, request).await?;
        check_code("", reply.error, reply.message)?;
        let quorum = reply.quorum.unwrap_or_default();
        let observers = reply.observers;
        Ok(QuorumDescription { observers, metadata_index: reply.metadata_index, ..convert::quorum(quorum) })
    }

    /// Adds a broker to the metadata quorum. The broker catches up before its vote counts.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// // Replace voter 3 with broker 4. Adding first keeps the quorum's fault tolerance.
    /// admin.add_voter(4).await?;
    /// admin.remove_voter(3).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn add_voter(&self, broker_id: u32) -> Result<QuorumDescription, AdminError> {
        let request = AddVoterRequest { broker_id };
        self.call_controller(|mut client| async move { client.add_voter(request).await }).await
    }

    /// Removes a broker from the metadata quorum.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn remove_voter(&self, broker_id: u32) -> Result<QuorumDescription, AdminError> {
        let request = RemoveVoterRequest { broker_id };
        self.call_controller(|mut client| async move { client.remove_voter(request).await }).await
    }

    /// Sends a request to the controller, the only broker that can change the voters. Looks the controller up again and
    /// retries if it has changed, which is safe because any other broker rejects the request without effect.
    async fn call_controller<F>(
        &self,
        request: impl Fn(AdminClient<BrokerChannel>) -> F,
    ) -> Result<QuorumDescription, AdminError>
    where
        F: Future<Output = Result<Response<ChangeVotersResponse>, Status>>,
    {
        let core = &self.handle.core;
        let deadline = clock::after(core.options.request_timeout);
        let mut backoff = RETRY_BACKOFF;
        loop {
            let reply = match self.controller_address().await? {
                Some((controller, address)) => {
                    let channel = core.connections.channel_to(controller, &address);
                    let channel = channel.map_err(|error| AdminError::Unreachable(error.to_string()))?;
                    call(&address, core.options.request_timeout, request(admin_client(channel))).await
                }
                None => Err(CallError::NotSent("the cluster has no controller at the moment".to_owned())),
            };
            let reason = match reply {
                Ok(reply) if code_of(reply.error) == ErrorCode::NotLeader => reply.message,
                Ok(reply) => {
                    check_code("", reply.error, reply.message)?;
                    return Ok(convert::quorum(reply.quorum.unwrap_or_default()));
                }
                Err(CallError::NotSent(reason)) => reason,
                Err(error) => return Err(call_error(&error)),
            };
            let wait = backoff.next_jittered(rand::random());
            if clock::now() + wait >= deadline {
                return Err(AdminError::Unreachable(reason));
            }
            tokio::select! {
                () = core.stop.cancelled() => return Err(AdminError::Closed),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Returns the controller's id and gRPC address, or `None` if there is no controller.
    async fn controller_address(&self) -> Result<Option<(u32, String)>, AdminError> {
        let request = |channel| async move { cluster_client(channel).status(StatusRequest {}).await };
        let core = &self.handle.core;
        let status = core.request_any(true, request).await.map_err(|error| call_error(&error))?;
        core.observe_brokers(status.brokers.len());
        let controller = u32::try_from(status.controller).ok();
        let known = status.brokers.into_iter().find(|broker| Some(broker.broker_id) == controller);
        match known {
            Some(broker) if broker.grpc_address.is_empty() => {
                let subject = format!("broker {} is the controller", broker.broker_id);
                Err(AdminError::Unreachable(no_grpc_message(&subject)))
            }
            known => Ok(known.map(|broker| (broker.broker_id, core.broker_address(&broker.grpc_address)))),
        }
    }
}

fn has_quorum(status: &v1::StatusResponse) -> bool {
    let has_leader = match denial(status) {
        // This caller sees a missing leader as a quorum loss. Without an index, the response confirms nothing.
        Some(_) => status.metadata_index > 0,
        None => status.quorum.as_ref().is_none_or(|quorum| quorum.leader >= 0),
    };
    has_leader && status.quorum_loss.is_none()
}

/// The error message for a request that only a broker without a gRPC address could serve.
pub(super) fn no_grpc_message(subject: &str) -> String {
    format!("{subject}, and its gRPC listener is off: restart it with listen-grpc")
}

fn quorum_check_request() -> Request<StatusRequest> {
    let mut request = Request::new(StatusRequest {});
    request.metadata_mut().insert(cairn_proto::CHECK_QUORUM_HEADER, MetadataValue::from_static("1"));
    request
}

/// Returns the error for a caller that may not describe the cluster.
fn denial(status: &v1::StatusResponse) -> Option<AdminError> {
    status.denial().map(|reason| super::denied(reason.to_owned()))
}

/// Adds what a broker reports about itself. Its view of the cluster replaces the current one if it is in contact with the quorum and
/// the current view is either older or from a broker that is not.
fn merge(status: &mut v1::StatusResponse, mut report: v1::StatusResponse) {
    if code_of(report.error) != ErrorCode::None {
        return status.problems.push(format!("a broker did not report its status: {}", report.message));
    }
    let is_better = status.quorum_loss.is_some() || report.metadata_index > status.metadata_index;
    if report.quorum_loss.is_none() && is_better {
        std::mem::swap(status, &mut report);
    }
    if let Some(loss) = report.quorum_loss.take().filter(|_| status.quorum_loss.is_none()) {
        // That broker's own advice includes a recovery, which would split a cluster that still has its quorum.
        report.problems.push(format!(
            "a broker has had no contact with the quorum for {} s, although another has: check the network between the \
             brokers with `cairn doctor`",
            loss.silent_for_ms / 1000
        ));
    }
    for reported in report.brokers.into_iter().filter(|broker| !broker.version.is_empty()) {
        if let Some(known) = status.brokers.iter_mut().find(|known| known.broker_id == reported.broker_id) {
            known.version = reported.version;
            known.uptime_ms = reported.uptime_ms;
            known.directories = reported.directories;
            known.feature_level_supported = reported.feature_level_supported;
            known.feature_level_max = reported.feature_level_max;
        }
    }
    for problem in report.problems {
        if !status.problems.contains(&problem) {
            status.problems.push(problem);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(metadata_index: u64, degraded_partitions: u64) -> v1::StatusResponse {
        v1::StatusResponse { metadata_index, degraded_partitions, ..v1::StatusResponse::default() }
    }

    #[test]
    fn newest_metadata_wins_a_merge() {
        let mut status = response(7, 0);
        merge(&mut status, response(9, 3));
        merge(&mut status, response(8, 0));
        assert_eq!((status.metadata_index, status.degraded_partitions), (9, 3));
    }

    #[test]
    fn quorum_loss_of_a_later_broker_is_a_problem() {
        let mut status = response(7, 0);
        let loss =
            v1::QuorumLoss { reason: "no majority".into(), advice: "Start 2.".into(), ..Default::default() };
        merge(&mut status, v1::StatusResponse { quorum_loss: Some(loss), ..response(7, 0) });
        let [problem] = &status.problems[..] else { panic!("{status:?}") };
        assert!(problem.contains("no contact with the quorum") && !problem.contains("Start 2"), "{problem}");
    }
}
