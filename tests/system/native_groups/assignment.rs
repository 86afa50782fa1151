//! Tests of partition assignment, revocation, and reading during a rebalance.

use super::{
    GROUP, PARTITIONS, Reads, SESSION_TIMEOUT, TIMEOUT, TOPIC, assignment_sizes, client, fixture, member,
    produce, read, start,
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{GroupError, GroupEvent};
use cairn_tests::fixture::stop_cleanly;
use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader},
    sync::mpsc,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebalance_does_not_interrupt_retained_partitions() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let mut reads = Reads::default();
    let mut members = vec![member(&client).build().await?];
    members.push(member(&client).build().await?);
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [3, 3]).await?;
    let before: Vec<BTreeSet<_>> =
        members.iter().map(|member| member.assignment().into_iter().collect()).collect();
    reads.revoked.clear();

    // Records keep arriving while a third member joins. It leaves afterwards.
    let mut producing = JoinSet::new();
    producing.spawn({
        let client = client.clone();
        async move {
            for hundred in 0..10 {
                produce(&client, hundred * 100, (hundred + 1) * 100).await?;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok::<(), anyhow::Error>(())
        }
    });
    members.push(member(&client).build().await?);
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [2, 2, 2]).await?;
    for (index, before) in before.iter().enumerate() {
        let now: BTreeSet<_> = members[index].assignment().into_iter().collect();
        ensure!(now.is_subset(before), "member {index} had {before:?} and has {now:?}");
        let gone: BTreeSet<u32> = before.difference(&now).map(|entry| entry.partition).collect();
        let revoked: BTreeSet<u32> = reads.revoked.remove(&index).unwrap_or_default().into_iter().collect();
        ensure!(revoked == gone && gone.len() == 1, "member {index} gave up {revoked:?} for {gone:?}");
    }
    read(&mut members, &mut reads, |reads, _| reads.is_complete(1000)).await?;
    producing.join_next().await.context("the producer")???;

    super::commit_and_close(members.pop().context("the third")?).await?;
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [3, 3]).await?;
    ensure!(reads.revoked.is_empty(), "a member leaving must revoke nothing from the others: {reads:?}");
    for member in members {
        super::commit_and_close(member).await?;
    }
    let described = client.admin().describe_group(GROUP).await?;
    let committed: Vec<i64> = described.offsets.iter().map(|entry| entry.offset).collect();
    ensure!(committed == vec![1000; PARTITIONS as usize], "{described:?}");
    ensure!(described.summary.state == "Empty" && described.members.is_empty(), "{described:?}");
    client.close().await;
    Ok(())
}

/// Returns a channel with the lines of a child's standard output.
fn stdout_lines(child: &mut std::process::Child) -> Result<mpsc::Receiver<String>> {
    let output = child.stdout.take().context("its output")?;
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    Ok(lines)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_a_member_and_the_broker_loses_no_records() -> Result<()> {
    let fixture = fixture()?;
    let mut broker = start(&fixture, None)?;
    let address = broker.grpc_address().to_owned();
    let client = client(&broker).await?;
    let mut reads = Reads::default();
    let mut members = vec![member(&client).build().await?, member(&client).build().await?];
    let session = SESSION_TIMEOUT.as_secs().to_string();
    let args = ["consume", TOPIC, "--group", GROUP, "--session-timeout", &session, "--format", "%p@%o\\n"];
    let mut child = fixture.cairn(&broker).command(args).spawn()?;
    let lines = stdout_lines(&mut child)?;
    produce(&client, 0, 200).await?;
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [2, 2]).await?;
    produce(&client, 200, 400).await?;
    // Kill the child at an arbitrary point after it has read some records.
    let mut child_reads = Reads::default();
    let mut first = None;
    read(&mut members, &mut reads, |_, _| {
        first = lines.try_recv().ok();
        first.is_some()
    })
    .await?;
    child.kill()?;
    child.wait()?;
    for line in first.into_iter().chain(lines.iter()) {
        let (partition, offset) = line.split_once('@').with_context(|| line.clone())?;
        child_reads.record(2, partition.parse()?, offset.parse()?)?;
    }

    produce(&client, 400, 500).await?;
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [3, 3]).await?;
    // Records that the child printed count as read. The other members reread those that it had not committed.
    for (partition, offsets) in child_reads.seen {
        reads.seen.entry(partition).or_default().extend(offsets);
    }
    read(&mut members, &mut reads, |reads, _| reads.is_complete(500)).await?;

    broker.kill()?;
    let mut producing = JoinSet::new();
    producing.spawn({
        let client = client.clone();
        async move { produce(&client, 500, 600).await }
    });
    let during_outage = read(&mut members, &mut reads, |_, _| false);
    ensure!(
        tokio::time::timeout(Duration::from_secs(2), during_outage).await.is_err(),
        "members must wait for the broker without an error"
    );
    broker = start(&fixture, Some(&address))?;
    read(&mut members, &mut reads, |reads, _| reads.is_complete(600)).await?;
    producing.join_next().await.context("the producer")???;
    ensure!(
        assignment_sizes(&members) == [3, 3],
        "a restart must not move partitions: {:?}",
        assignment_sizes(&members)
    );
    for member in members {
        super::commit_and_close(member).await?;
    }
    let described = client.admin().describe_group(GROUP).await?;
    ensure!(described.offsets.iter().all(|entry| entry.offset == 600), "{described:?}");
    client.close().await;
    drop(broker);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_member_cannot_commit_stale_offsets() -> Result<()> {
    const SHORT: Duration = Duration::from_secs(2);
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    produce(&client, 0, 100).await?;
    let build = || member(&client).session_timeout(SHORT).rebalance_timeout(SHORT).build();
    let mut busy = build().await?;
    tokio::time::timeout(TIMEOUT, busy.next_record()).await?.context("open")??;

    // The first member does not poll in time, so another member takes over.
    let mut members = vec![build().await?];
    let mut reads = Reads::default();
    let complete = |reads: &Reads| reads.seen.values().filter(|seen| seen.len() == 100).count();
    read(&mut members, &mut reads, |reads, _| complete(reads) >= 3).await?;
    super::commit_and_close(members.pop().context("the other one")?).await?;
    let committed = async || -> Result<usize> {
        let offsets = client.admin().describe_group(GROUP).await?.offsets;
        Ok(offsets.iter().filter(|entry| entry.offset == 100).count())
    };
    let before = committed().await?;
    ensure!(before >= 3, "{before} partitions are committed");

    // The client's background tasks do not rejoin while the application is busy, because nothing would read the assigned
    // partitions.
    for _ in 0..20 {
        let members = client.admin().describe_group(GROUP).await?.members;
        ensure!(members.is_empty(), "the expired member rejoined: {members:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let rejected = busy.commit().await;
    ensure!(matches!(rejected, Err(GroupError::NotAssigned { .. })), "{rejected:?}");
    ensure!(committed().await? == before, "the rejected commit changed the offsets");
    let event = tokio::time::timeout(TIMEOUT, busy.next_event()).await?.context("open")??;
    ensure!(matches!(event, GroupEvent::Lost(_)), "{event:?}");
    // After the `Lost` event, the member resumes from the group's committed offsets.
    tokio::time::timeout(TIMEOUT, busy.next_record()).await?.context("open")??;
    ensure!(committed().await? == before, "an automatic commit moved the offsets back");

    client.close().await;
    ensure!(busy.next_event().await.is_none(), "a closed client must deliver no more events");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn static_member_keeps_its_assignment_after_a_restart() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let mut reads = Reads::default();
    let named = |name: &str| member(&client).instance_id(name).build();
    let mut members = vec![named("one").await?, named("two").await?];
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [3, 3]).await?;
    let before = members[1].assignment();
    reads.revoked.clear();
    members.pop().context("the second")?.close().await?;
    members.push(named("two").await?);
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [3, 3]).await?;
    ensure!(members[1].assignment() == before, "{before:?} became {:?}", members[1].assignment());
    ensure!(reads.revoked.is_empty(), "no partition may move: {reads:?}");

    // A second process with the same instance ID replaces the first, which is fenced.
    let mut replacement = named("two").await?;
    let event = tokio::time::timeout(TIMEOUT, members[1].next_event()).await?;
    let fenced = matches!(&event, Some(Err(cairn_client::ConsumeError::Group(GroupError::Fenced { .. }))));
    ensure!(fenced, "{event:?}");
    produce(&client, 0, 1).await?;
    let next = tokio::time::timeout(TIMEOUT, replacement.next_record()).await?;
    ensure!(matches!(next, Some(Ok(_))), "{next:?}");
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_heartbeat_does_not_delay_broker_shutdown() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let address = broker.grpc_address().to_owned();
    let client = client(&broker).await?;
    let mut reads = Reads::default();
    let mut members = Vec::new();
    // This member's heartbeats wait longer than the broker may take to stop.
    members.push(member(&client).session_timeout(Duration::from_secs(60)).build().await?);
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [6]).await?;
    let started = Instant::now();
    tokio::task::block_in_place(|| stop_cleanly(broker))?;
    ensure!(started.elapsed() < Duration::from_secs(5), "stopped after {:?}", started.elapsed());
    let broker = start(&fixture, Some(&address))?;
    produce(&client, 0, 5).await?;
    read(&mut members, &mut reads, |reads, _| reads.is_complete(5)).await?;
    ensure!(reads.revoked.is_empty(), "no partition may move: {reads:?}");
    client.close().await;
    tokio::task::block_in_place(|| stop_cleanly(broker))
}
