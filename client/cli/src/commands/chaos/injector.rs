//! The two ways to inject a fault: into brokers that this process started, or through the user's commands.

use super::{args::RunArgs, commands::Commands, fault::Fault, local::LocalCluster, schedule::Step};
use crate::support::{failure::Failure, global_args::GlobalArgs, output::Output};
use cairn_client::{ClusterStatus, NewTopic};

/// Injects and heals one fault at a time.
#[derive(Debug)]
pub(super) enum Injector {
    Local(LocalCluster),
    Commands(Commands),
}

impl Injector {
    /// Starts the brokers of a local run. Does not wait for them.
    pub(super) fn start(args: &RunArgs, output: Output) -> Result<Self, Failure> {
        match &args.inject {
            Some(inject) => Ok(Self::Commands(Commands::new(inject, args, output))),
            None => LocalCluster::start(args, output).map(Self::Local),
        }
    }

    /// The gRPC addresses of the cluster under test.
    pub(super) fn addresses(&self, global: &GlobalArgs) -> Vec<String> {
        match self {
            Self::Local(cluster) => cluster.addresses(),
            Self::Commands(_) => global.broker.clone(),
        }
    }

    pub(super) async fn wait_until_started(&mut self) -> Result<(), Failure> {
        match self {
            Self::Local(cluster) => cluster.wait_until_started().await,
            Self::Commands(_) => Ok(()),
        }
    }

    /// Adds the settings that the faults need to the workload's topic.
    pub(super) fn configure_topic(&self, topic: NewTopic) -> NewTopic {
        match self {
            Self::Local(cluster) => cluster.configure_topic(topic),
            Self::Commands(_) => topic,
        }
    }

    /// Waits until the step's fault can be injected at once.
    pub(super) async fn prepare(&mut self, step: &Step) -> Result<(), Failure> {
        match self {
            Self::Local(cluster) => cluster.prepare(step).await,
            Self::Commands(_) => Ok(()),
        }
    }

    /// Whether the step's fault lasts until [`heal`](Self::heal) ends it.
    pub(super) fn needs_healing(&self, step: &Step) -> bool {
        match self {
            Self::Local(_) => step.fault != Fault::Corrupt,
            Self::Commands(commands) => commands.can_heal(),
        }
    }

    pub(super) async fn inject(&mut self, step: &Step, status: &ClusterStatus) -> Result<(), Failure> {
        match self {
            Self::Local(cluster) => cluster.inject(step).await,
            Self::Commands(commands) => commands.inject(step, status).await,
        }
    }

    /// Ends the current fault. Does nothing if there is none.
    pub(super) async fn heal(&mut self) -> Result<(), Failure> {
        match self {
            Self::Local(cluster) => cluster.heal(),
            Self::Commands(commands) => commands.heal().await,
        }
    }

    /// Describes damage that remains although the cluster's status may not show it. Fails if a local broker has crashed.
    pub(super) fn remaining_damage(&mut self) -> Result<Option<String>, Failure> {
        match self {
            Self::Local(cluster) => cluster.remaining_damage(),
            Self::Commands(_) => Ok(None),
        }
    }

    /// Stops the local brokers, or heals the user's cluster.
    pub(super) async fn stop(&mut self, keep_data: bool) -> Result<(), Failure> {
        match self {
            Self::Local(cluster) => {
                cluster.stop(keep_data).await;
                Ok(())
            }
            Self::Commands(commands) => commands.heal().await,
        }
    }

    /// Adds the location of the evidence to the failure of a local run.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        match self {
            Self::Local(cluster) => match cluster.kept_directory() {
                Some(path) => failure.detail("data_dir", path.display().to_string()),
                None => failure,
            },
            Self::Commands(_) => failure,
        }
    }
}
