//! Recoveries in which a broker holds a log that the survivor's metadata does not assign to it.

use super::*;

/// Moves a topic from broker 1 to broker 2 while broker 3 is down. Then stops the cluster, and broker 1 loses its disk.
async fn move_unseen_and_lose_the_quorum(cluster: &mut Cluster) -> Result<()> {
    let client = wait_until_healthy(cluster).await?;
    client.admin().create_topic(NewTopic::named("t").partitions(PARTITIONS).replication_factor(1)).await?;
    let reassign = |cluster: &Cluster, to: &str| {
        block_in_place(|| cairn(cluster, 1)?.run(["topic", "reassign", "t", "--replicas", to]))?
            .expect_code(0)
    };
    reassign(cluster, "1")?;
    write(cluster, "t", "early").await?;
    cluster.stop(3)?;
    reassign(cluster, "2")?;
    write(cluster, "t", "late").await?;
    client.close().await;
    cluster.kill_all()?;
    cluster.wipe(1)?;
    Ok(fs::remove_dir_all(cluster.data(2)?.join("metadata"))?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn election_waits_for_an_intact_broker_and_chooses_its_unassigned_log() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    move_unseen_and_lose_the_quorum(&mut cluster).await?;
    let plan = recover(&cluster, 3, &["--intact", "2", "--accept-data-loss"])?.expect_code(0)?.json()?;
    ensure!(outcomes(&plan, "t") == vec![json!(["waits", null]); 3], "{plan}");
    cluster.start_some(&[1, 3])?;
    wait_for_status(&cluster, 3, &["the quorum recovery waits for broker 2"]).await?;
    cluster.start_one(2)?;
    expect_values(&wait_until_healthy(&cluster).await?, "t", &["early", "late"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn election_waits_for_the_missing_directory_of_an_intact_broker() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings();
    options.expected_warnings.extend(["disk_failed".into(), "replica_offline".into()]);
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let extra = fixture.path().join("second-disk");
    let away = fixture.path().join("away");
    cluster.set_command(2, cluster.command_of(2)?.argument("--extra-data-dirs").argument(&extra))?;
    cluster.start_all()?;
    move_unseen_and_lose_the_quorum(&mut cluster).await?;
    recover(&cluster, 3, &["--intact", "2", "--accept-data-loss"])?.expect_code(0)?;
    fs::rename(&extra, &away)?;
    cluster.start_all()?;
    let client = cluster.client().await?;
    eventually("a log of the first directory is elected", async || {
        let partitions = client.admin().describe_topic("t").await?.partitions;
        Ok(partitions.iter().any(|partition| partition.leader.is_some()).then_some(()))
    })
    .await?;
    wait_for_status(&cluster, 3, &["the quorum recovery waits for broker 2"]).await?;
    cluster.kill(2)?;
    fs::rename(&away, &extra)?;
    cluster.start_one(2)?;
    expect_values(&wait_until_healthy(&cluster).await?, "t", &["early", "late"]).await
}

/// Recovers without broker 2, which has the only records and returns after the election.
async fn miss_the_election(cluster: &mut Cluster) -> Result<()> {
    move_unseen_and_lose_the_quorum(cluster).await?;
    recover(cluster, 3, &["--accept-data-loss"])?.expect_code(0)?;
    cluster.start_some(&[1, 3])?;
    expect_values(&cluster.client().await?, "t", &[]).await?;
    cluster.start_one(2)?;
    wait_for_status(cluster, 2, &["broker 2 keeps an unassigned log of t/0 with offsets 0..2"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn log_that_missed_the_election_moves_to_quarantine_when_it_is_assigned() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    miss_the_election(&mut cluster).await?;
    write(&cluster, "t", "new").await?;
    block_in_place(|| cairn(&cluster, 3)?.run(["topic", "reassign", "t", "--replicas", "2"]))?
        .expect_code(0)?;
    cluster.stop(2)?;
    cluster.start_one(2)?;
    expect_values(&wait_until_healthy(&cluster).await?, "t", &["new"]).await?;
    let mut segments = 0;
    for log in fs::read_dir(cluster.data(2)?.join("data/quarantine"))? {
        for file in fs::read_dir(log?.path())? {
            segments += u32::from(fs::read(file?.path())?.windows(4).any(|bytes| bytes == b"late"));
        }
    }
    ensure!(segments == PARTITIONS, "{segments} segments in quarantine hold the last record");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn log_that_missed_the_election_is_kept_and_wins_a_second_recovery() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    miss_the_election(&mut cluster).await?;
    // The kills of this scenario may add up to a crash loop.
    let doctor = Doctor::new(cairn(&cluster, 2)?).ignoring("crash-loop");
    let recovery = async {
        cluster.kill_all()?;
        recover(&cluster, 3, &["--intact", "1,2", "--accept-data-loss"])?.expect_code(0)?;
        for id in [1, 2] {
            fs::remove_dir_all(cluster.data(id)?.join("metadata"))?;
        }
        cluster.start_all()
    };
    doctor.resolve("broker-problem", recovery).await?;
    expect_values(&wait_until_healthy(&cluster).await?, "t", &["early", "late"]).await
}
