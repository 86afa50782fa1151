//! Runs the user's fault commands. Values from the cluster reach them only as environment variables, never as shell text.

use super::{args::RunArgs, schedule::Step};
use crate::support::{failure::Failure, output::Output};
use cairn_client::{BrokerStatus, ClusterStatus};
use rustix::process::{Pid, Signal, kill_process_group};
use std::{process::Stdio, time::Duration};
use tokio::process::{Child, Command};

/// The commands of `--inject` and `--heal`.
#[derive(Debug)]
pub(super) struct Commands {
    inject: String,
    heal: Option<String>,
    timeout: Duration,
    output: Output,
    /// The broker whose fault may be in effect.
    disturbed: Option<BrokerStatus>,
}

impl Commands {
    pub(super) fn new(inject: &str, args: &RunArgs, output: Output) -> Self {
        Self {
            inject: inject.into(),
            heal: args.heal.clone(),
            timeout: args.command_timeout.0,
            output,
            disturbed: None,
        }
    }

    pub(super) fn can_heal(&self) -> bool {
        self.heal.is_some()
    }

    pub(super) async fn inject(&mut self, step: &Step, status: &ClusterStatus) -> Result<(), Failure> {
        let broker = status.brokers.iter().find(|broker| step.brokers.contains(&broker.broker_id));
        let broker = broker.ok_or_else(|| Failure::failed("the chosen broker has left the cluster"))?;
        // A command that fails or is interrupted may still have had an effect.
        self.disturbed = Some(broker.clone());
        self.run("--inject", &self.inject, broker).await
    }

    /// Runs `--heal` if a fault may be in effect. If this call is cancelled, the next one runs the command again.
    pub(super) async fn heal(&mut self) -> Result<(), Failure> {
        let (Some(heal), Some(broker)) = (&self.heal, &self.disturbed) else { return Ok(()) };
        let advice =
            format!("the fault may still be in effect on broker {}: end it by hand", broker.broker_id);
        let healed = self.run("--heal", heal, broker).await;
        self.disturbed = None;
        healed.map_err(|failure| failure.advise(advice))
    }

    async fn run(&self, flag: &str, text: &str, broker: &BrokerStatus) -> Result<(), Failure> {
        let failed = |problem: String| {
            Failure::failed(format!("the {flag} command for broker {} {problem}", broker.broker_id))
        };
        // Standard output holds the report, and with JSON output standard error holds only the error object.
        let stream = || if self.output.is_json() { Stdio::null() } else { std::io::stderr().into() };
        // A separate process group keeps Ctrl-C from reaching the command, and lets a timeout end its children too.
        let child = Command::new("sh")
            .args(["-c", text])
            .envs(environment(broker))
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(stream())
            .stderr(stream())
            .spawn();
        let mut group = ProcessGroup(child.map_err(|error| failed(format!("cannot start: {error}")))?);
        match tokio::time::timeout(self.timeout, group.0.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(failed(format!("failed ({status})"))),
            Ok(Err(error)) => Err(failed(format!("failed: {error}"))),
            Err(_) => Err(failed(format!("did not finish within {:?}", self.timeout))),
        }
    }
}

/// The names do not start with `CAIRN_`, because a broker that a command starts would read those as its configuration.
fn environment(broker: &BrokerStatus) -> [(&'static str, String); 4] {
    [
        ("CHAOS_BROKER_ID", broker.broker_id.to_string()),
        ("CHAOS_BROKER_HOST", host(&broker.grpc_address).into()),
        ("CHAOS_BROKER_ADDRESS", broker.grpc_address.clone()),
        ("CHAOS_BROKER_RACK", broker.rack.clone()),
    ]
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// A command that leads its own process group. Dropping it before the command has exited kills the group.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            // The group may have exited already.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_has_no_port_or_brackets() {
        assert_eq!(["broker-1:9095", "[::1]:9095", ""].map(host), ["broker-1", "::1", ""]);
    }
}
