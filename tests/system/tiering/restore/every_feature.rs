//! A cluster that uses every feature loses all of its disks, and `restore-from` brings each feature back where it left off.

use super::{Tiered, tools::FUNCTIONS};
use crate::function_deploy::{Background, write_module};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Record};
use cairn_tests::waiting::eventually;
use tokio::task::block_in_place;

/// Uploads of the tools' own topics and of the dead letters are left to the brokers.
const SETUP: &str = r#"
cairn cluster config set retention.ms=30d
cairn topic create events ledger tickets payments jobs orders results copies -p 1 -c remote.storage.enable=true
cairn topic create table -p 1 -c remote.storage.enable=true -c cleanup.policy=compact
cairn user create shop
cairn acl mode audit
cairn acl allow shop --operation write --topic orders
cairn quota set --user shop producer_byte_rate=10MiB
echo '{"type": "record", "name": "Payment", "fields": [{"name": "cents", "type": "long"}]}' >payment.avsc
cairn schema register payments-value payment.avsc
cairn queue config workers --dead-letter-topic jobs.dead
cairn function deploy double --from orders --to results --jq '. * 2'
cairn function deploy copy --from tickets --to copies --wasm copy.wasm
cairn seal keygen example.com --key key >public
cairn -b $OTHER topic create remote -p 1
"#;

/// Writes to every feature. `$N` is the number of earlier rounds.
const WRITE: &str = r#"
printf 'first-%s\nsecond-%s\n' $N $N | cairn produce events
echo "key-$N:$N" | cairn produce table -K :
echo ticket-$N | cairn produce tickets --expect-offset $N
echo "{\"cents\": $N}" | cairn produce payments --schema latest
printf 'bad-%s\ngood-%s\nwaiting-%s\n' $N $N $N | cairn produce jobs
printf '%s\nbroken-%s\n' $((N + 1)) $N | cairn produce orders
echo remote-$N | cairn -b $OTHER produce remote
cairn mirror remote --source $OTHER --target $CAIRN_BROKER -c remote.storage.enable=true -e
cairn mirror events --source $CAIRN_BROKER --target $OTHER -e
cairn seal run events --key key --dir evidence --until-end
"#;

const SETTINGS: &str = "cairn export; cairn queue config workers; cairn cluster config; cairn user list";

/// Commits one record and aborts another.
async fn write_transactions(client: &Client, round: u8) -> Result<()> {
    let mut producer = client.producer().transactional("teller").build().await?;
    for outcome in ["aborted", "committed"] {
        let mut transaction = producer.begin();
        transaction.send(Record::to("ledger").value(format!("{outcome}-{round}"))).await?;
        transaction.flush().await?;
        if outcome == "committed" { transaction.commit().await? } else { transaction.abort().await? }
    }
    Ok(())
}

/// Receives these jobs from the queue, rejects the bad ones and accepts the others.
async fn work(client: &Client, jobs: &[&str]) -> Result<()> {
    let mut queue = crate::queues::join(client).await?;
    for expected in jobs {
        let job = crate::queues::next(&mut queue).await?;
        ensure!(
            job.record().value.as_deref() == Some(expected.as_bytes()),
            "{:?} instead of {expected}",
            job.record().value
        );
        if expected.starts_with("bad") { job.reject().await? } else { job.accept().await? }
    }
    queue.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn every_feature_continues_after_a_restore_at_startup() -> Result<()> {
    let other = Tiered::start(1, super::FLAGS).await?;
    let mut main = Tiered::start(3, super::FLAGS).await?;
    let prelude = format!("{FUNCTIONS}OTHER={}\n", other.cluster.addresses()[0]);
    let run = |on: &Tiered, script: &str| on.script(other.fixture.path(), &format!("{prelude}{script}"));
    let expect = async |on: &Tiered, script: &str, expected: &str| {
        let poll = async || {
            let found = run(on, script)?;
            ensure!(found == expected, "{script} printed {found:?} instead of {expected:?}");
            Ok(Some(()))
        };
        eventually(script, poll).await
    };
    let outcomes = "values results; values double-dead-letters; values jobs.dead; values copies";
    let verify = "cairn seal verify events --dir evidence --public-key \"$(cat public)\"";

    write_module(&other.fixture.path().join("copy.wasm"), 1)?;
    // A script has one minute, so each line of the setup runs alone.
    for line in SETUP.lines() {
        run(&main, line)?;
    }
    run(&main, &format!("N=0{WRITE}{verify} --save saved"))?;
    write_transactions(&main.client, 0).await?;
    work(&main.client, &["bad-0", "good-0"]).await?;
    let worker = Background::start(&main.cairn(), "function worker")?;
    expect(&main, outcomes, "2\nbroken-0\nbad-0\nticket-0\n").await?;
    drop(worker);
    assert_eq!(run(&main, "cairn consume events --group readers --from beginning --count 1")?, "first-0\n");
    let settings = run(&main, &format!("echo 5 | cairn produce orders >&2; {SETTINGS}"))?;
    let source = main.lose().await?;

    // The new brokers are killed during their first startup, at the earliest once the restore has begun.
    for id in main.cluster.ids() {
        main.cluster.wipe(id)?;
        let command = main.cluster.command_of(id)?.argument("--restore-from").argument(&source);
        main.cluster.set_command(id, command)?;
    }
    let mut first = Vec::new();
    for id in main.cluster.ids() {
        first.push(main.launch(id, "", "").await?);
    }
    let has_begun =
        async || Ok(first.iter().any(|broker| broker.output().contains("topics created")).then_some(()));
    eventually("the restore creates topics", has_begun).await?;
    drop(first);
    block_in_place(|| main.cluster.start_all())?;
    main.client = main.cluster.client().await?;

    assert_eq!(run(&main, SETTINGS)?, settings);
    let events = main.client.admin().describe_topic("events").await?;
    assert_eq!(events.partitions.first().context("no partition")?.replicas.len(), 3);
    run(&main, "cairn tier adopt --force")?;
    let _worker = Background::start(&main.cairn(), "function worker")?;
    expect(&main, "cairn function logs double | grep -c 'continues after the restore'", "1\n").await?;
    run(&main, &format!("N=1{WRITE}{verify} --since saved | grep '4 records verified'"))?;
    write_transactions(&main.client, 1).await?;
    work(&main.client, &["waiting-0", "bad-1", "good-1"]).await?;
    expect(&main, outcomes, "2 10 4\nbroken-0 broken-1\nbad-0 bad-1\nticket-0 ticket-1\n").await?;
    for (script, expected) in [
        ("cairn consume events --group readers --count 3 | paste -sd' '", "second-0 first-1 second-1"),
        ("cairn queue dead-jobs workers | grep -c rejected", "2"),
        (
            "cairn queue redrive workers >&2; cairn consume jobs --queue workers -n 2 | paste -sd' '",
            "bad-0 bad-1",
        ),
        ("values table", "0 1"),
        ("values tickets", "ticket-0 ticket-1"),
        ("values ledger", "committed-0 committed-1"),
        ("values payments --decode schema | tr -d ' '", r#"{"cents":0}{"cents":1}"#),
        ("values remote", "remote-0 remote-1"),
        ("values events -b $OTHER", "first-0 second-0 first-1 second-1"),
    ] {
        assert_eq!(run(&main, script)?.trim_end(), expected, "{script}");
    }
    Ok(())
}
