//! An outage looks like one everywhere, and the doctor names real causes. Each test of a finding injects the fault, takes the advised
//! steps, runs the advised command as printed, and waits until the finding clears.

mod causes;
mod clients;
mod outage;
mod state_memory;

use anyhow::Result;
use cairn_client::NewTopic;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    doctor::Doctor,
    fixture::Fixture,
};
use std::path::Path;
use tokio::task::block_in_place;

const TOPIC: &str = "orders";

fn options(brokers: u8) -> ClusterOptions {
    ClusterOptions::of(brokers).expecting_warnings().argument("--offsets-topic-partitions", "1")
}

/// A command line that knows only broker 1.
fn cairn(cluster: &Cluster) -> CommandLine {
    CommandLine::new(crate::programs::cairn(), &cluster.addresses()[0])
}

/// Starts a healthy cluster whose topic has one partition per broker.
async fn start(fixture: &Fixture, options: &ClusterOptions) -> Result<(Cluster, Doctor)> {
    let cluster = block_in_place(|| Cluster::start(fixture, options))?;
    let count = u32::from(options.brokers);
    let topic = NewTopic::named(TOPIC).partitions(count).replication_factor(count);
    cluster.client().await?.admin().create_topic(topic).await?;
    let doctor = Doctor::new(cairn(&cluster));
    doctor.finds_nothing().await?;
    Ok((cluster, doctor))
}

/// Creates new authorities in `files`, and returns a command line that logs in as their administrator.
fn init_security(cluster: &Cluster, files: &Path) -> Result<CommandLine> {
    let hosts = cluster.addresses().join(",").replace(":9095", "");
    cairn(cluster).run(["security", "init", &files.to_string_lossy(), "--hosts", &hosts])?.expect_code(0)?;
    Ok(cairn(cluster)
        .with_variable("CAIRN_CA_FILE", files.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", "admin")
        .with_variable("CAIRN_PASSWORD_FILE", files.join("clients/admin.password")))
}

/// Prepares a secure cluster without starting it.
fn secure(fixture: &Fixture, brokers: u8, files: &Path) -> Result<(Cluster, CommandLine)> {
    let mut cluster = Cluster::stopped(fixture, &options(brokers))?;
    let admin = init_security(&cluster, files)?;
    for id in cluster.ids() {
        let command =
            cluster.command_of(id)?.argument("--security-dir").argument(files.join(format!("broker-{id}")));
        cluster.set_command(id, command)?;
    }
    Ok((cluster, admin))
}
