//! Clusters whose brokers change their version, and what the tests ask them about their feature level.

use super::archive::{StoredFile, contains};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, LevelHold};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    process::{BrokerCommand, BrokerProcess},
};
use std::{
    fs,
    ops::{Deref, DerefMut},
    path::PathBuf,
    time::{Duration, Instant},
};

/// The highest feature level of this build.
pub(super) const LATEST: u32 = 6;
/// The lowest feature level at which this build serves.
pub(super) const LOWEST_SERVING: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(90);
/// Stored fixtures age, so nothing in them may expire.
const CENTURY_MS: &str = "3153600000000";

/// The build that a broker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    /// The release of the cluster's [`Brokers::level`].
    Release,
    /// This build with that level as `--feature-level-max`, or with the lowest that it accepts.
    Held,
    /// This build.
    Current,
}

/// A program of the release that introduced this level.
pub(super) fn release_program(level: u32, name: &str) -> Result<PathBuf> {
    let directory = std::env::var_os(format!("CAIRN_LEVEL_{level}_BIN"))
        .context("run this test with .ci/extended upgrade")?;
    Ok(PathBuf::from(directory).join(name))
}

/// A cluster in which each broker can be given a [`Version`] for its next start.
pub(super) struct Brokers {
    cluster: Cluster,
    /// The feature level from which the cluster is upgraded.
    pub(super) level: u32,
    /// How this build starts each broker.
    commands: Vec<BrokerCommand>,
    /// Dropped after the brokers.
    pub(super) fixture: Fixture,
}

impl Brokers {
    /// None of them is running yet.
    pub(super) fn new(level: u32, count: u8) -> Result<Self> {
        let options = ClusterOptions::of(count)
            .expecting_warnings()
            .argument("--reserve-bytes", "65536")
            .argument("--offsets-topic-partitions", "2")
            .argument("--offsets-retention-ms", CENTURY_MS)
            .argument("--producer-expiry-ms", CENTURY_MS)
            .argument("--group-initial-rebalance-delay-ms", "0")
            .argument("--compaction-interval-ms", "100");
        let fixture = super::fixture()?;
        let cluster = Cluster::stopped(&fixture, &options)?;
        let commands = cluster.ids().into_iter().map(|id| cluster.command_of(id)).collect::<Result<_>>()?;
        Ok(Self { cluster, level, commands, fixture })
    }

    /// Gives every broker this flag from its next [`Self::set_version`] on.
    pub(super) fn add_flag(&mut self, name: &str, value: &str) {
        for command in &mut self.commands {
            *command = command.clone().argument(name).argument(value);
        }
    }

    /// A broker's data directories. It has a second one from level 2 on.
    pub(super) fn directories(&self, id: u8) -> Result<Vec<PathBuf>> {
        let extra = (self.level >= 2).then(|| self.fixture.path().join(format!("extra-of-broker-{id}")));
        Ok([self.data(id)?].into_iter().chain(extra).collect())
    }

    pub(super) fn set_version(&mut self, id: u8, version: Version) -> Result<()> {
        let mut command = self.commands[usize::from(id) - 1].clone();
        if let Some(extra) = self.directories(id)?.get(1) {
            command = command.argument("--extra-data-dirs").argument(extra);
        }
        let command = match version {
            Version::Release => command.program(release_program(self.level, "cairn-broker")?),
            Version::Held => {
                command.argument("--feature-level-max").argument(self.level.max(LOWEST_SERVING).to_string())
            }
            Version::Current => command,
        };
        self.cluster.set_command(id, command)
    }

    /// Starts all of them with this version.
    pub(super) fn start_as(&mut self, version: Version) -> Result<()> {
        self.ids().into_iter().try_for_each(|id| self.set_version(id, version))?;
        tokio::task::block_in_place(|| self.start_all())
    }

    /// Starts these brokers without waiting until they serve. The caller owns the processes.
    pub(super) fn launch(&mut self, ids: &[u8], version: Version) -> Result<Vec<BrokerProcess>> {
        let launch = |id: &u8| {
            self.set_version(*id, version)?;
            self.command_of(*id)?.launch_at(&self.addresses()[usize::from(*id) - 1])
        };
        ids.iter().map(launch).collect()
    }

    /// Stops all of them with SIGTERM.
    pub(super) fn stop_all(&mut self) -> Result<()> {
        tokio::task::block_in_place(|| self.ids().into_iter().try_for_each(|id| self.stop(id)))
    }

    /// Waits until the cluster is at the latest level and each broker's first directory records that.
    pub(super) async fn wait_until_raised(&self) -> Result<()> {
        wait_for_level(&self.client().await?, LATEST, &[]).await?;
        eventually("the latest format in every cairn.meta", async || {
            for id in self.ids() {
                ensure!(meta_level(&fs::read(self.data(id)?.join("cairn.meta"))?)? == LATEST, "broker {id}");
            }
            Ok(())
        })
        .await
    }
}

impl Deref for Brokers {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Brokers {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Repeats an attempt until it succeeds.
pub(super) async fn eventually<T>(label: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < TIMEOUT => tokio::time::sleep(Duration::from_millis(50)).await,
            result => return result.with_context(|| format!("waiting for {label}")),
        }
    }
}

/// Waits until each of these brokers has logged this text.
pub(super) async fn wait_for_output(processes: &[BrokerProcess], text: &str) -> Result<()> {
    eventually(text, async || {
        for output in processes.iter().map(BrokerProcess::output) {
            ensure!(output.contains(text), "{output}");
        }
        Ok(())
    })
    .await
}

/// Waits until the status shows this level and exactly these brokers holding it.
pub(super) async fn wait_for_level(client: &Client, level: u32, held_by: &[(u32, LevelHold)]) -> Result<()> {
    eventually(&format!("level {level}, held by {held_by:?}"), async || {
        let (_, found) = client.admin().cluster_status_and_level().await?;
        ensure!(found.level == level && found.held_by == held_by, "{found:?}");
        Ok(())
    })
    .await
}

/// Waits until all brokers are unfenced and every replica is in sync. Returns the controller.
pub(super) async fn wait_until_in_sync(client: &Client) -> Result<u8> {
    eventually("all replicas in sync", async || {
        let status = client.admin().cluster_status().await?;
        ensure!(
            status.degraded_partitions == 0 && status.brokers.iter().all(|broker| !broker.fenced),
            "{status:?}"
        );
        Ok(u8::try_from(status.controller.context("no controller")?)?)
    })
    .await
}

/// The format number in the first line of `cairn.meta`.
pub(super) fn meta_level(file: &[u8]) -> Result<u32> {
    let line = std::str::from_utf8(file)?.lines().next().context("a line")?;
    Ok(line.strip_prefix("cairn.meta format ").context("a format")?.parse()?)
}

/// Fails if the file has a format number, or holds a metadata command, that this level cannot read.
pub(super) fn check_level(level: u32, file: &StoredFile) -> Result<()> {
    let StoredFile { broker, path, bytes } = file;
    let name = path.file_name().context("a name")?.to_string_lossy();
    let is_readable = match name.as_ref() {
        "cairn.meta" => meta_level(bytes)? <= level,
        "broker-epoch" | "clean-shutdown" => bytes.starts_with(format!("{name} format 1\n").as_bytes()),
        "checkpoint" => bytes[8..12] == 1u32.to_le_bytes(),
        "snapshot" | "snapshot.copy" => bytes[8..12] <= (level + 1).to_be_bytes()[..],
        name if name.ends_with(".producers") || name.ends_with(".index") => {
            bytes.get(4).is_none_or(|version| *version <= 1)
        }
        name if name.ends_with(".log") && path.starts_with("metadata") => {
            let has_format = |format| contains(bytes, format!(r#"{{"format":{format}"#).as_bytes());
            !(level + 2..=LATEST + 1).any(has_format) && (level > 1 || !contains(bytes, b"level_max"))
        }
        _ => true,
    };
    ensure!(is_readable, "broker {broker}: level {level} cannot read {}", path.display());
    Ok(())
}
