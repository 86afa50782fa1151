//! Tests the confirmations of `cairn topic` and `cairn link promote`, and the output of `cairn consume` in a real pseudo-terminal, which util-linux's `script` provides.

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{
    command_line::{CommandLine, finish},
    mirror::MirrorProcess,
    waiting::eventually,
};
use std::{
    io::{Read as _, Write as _},
    time::Duration,
};
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const PROMPT: &str = "[y/N] ";
/// A progress bar is drawn again within this time.
const READING_TIME: Duration = Duration::from_millis(300);

/// Runs `cairn ARGS` in a terminal, and types `answer` if it prompts. Returns what the terminal showed.
fn in_terminal(address: &str, args: &str, answer: &str, code: i32) -> Result<String> {
    let shell_command = format!("exec \"$PROGRAM\" {args}");
    let mut command = CommandLine::new("script", address).command(["-qefc", &shell_command, "/dev/null"]);
    command.env("PROGRAM", crate::programs::cairn()).env("SHELL", "/bin/sh");
    let mut child = command.spawn().context("starting script")?;
    let mut keyboard = child.stdin.take().context("piped")?;
    let mut screen = child.stdout.take().context("piped")?;
    block_in_place(|| {
        std::thread::scope(|scope| {
            let user = scope.spawn(move || -> Result<String> {
                let mut shown = Vec::new();
                let mut byte = [0];
                while screen.read(&mut byte)? == 1 {
                    shown.extend(byte);
                    if shown.ends_with(PROMPT.as_bytes()) {
                        std::thread::sleep(READING_TIME);
                        keyboard.write_all(answer.as_bytes())?;
                    }
                }
                Ok(String::from_utf8(shown)?)
            });
            let finished = finish(child, b"", TIMEOUT);
            let shown = user.join().ok().context("reading the terminal")??;
            finished
                .and_then(|output| output.expect_code(code))
                .with_context(|| format!("{args}: {shown}"))?;
            Ok(shown)
        })
    })
}

fn delete(address: &str, args: &str, answer: &str, code: i32) -> Result<String> {
    in_terminal(address, &format!("topic delete {args}"), answer, code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_cannot_control_the_terminal() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = block_in_place(|| fixture.small_broker().start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("t")).await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to("t").value("a\x1b[2J")).await?.await?;
    let shown =
        in_terminal(broker.grpc_address(), r"consume t --from beginning -e -f '\x1b[1m%v %S'", "", 0)?;
    ensure!(shown.contains("\x1b[1ma\u{fffd}[2J 5"), "{shown:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_records_or_a_topic_in_use_needs_confirmation_in_a_terminal() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = block_in_place(|| fixture.small_broker().argument("--offsets-topic-partitions=1").start())?;
    let address = broker.grpc_address().to_string();
    let client = Client::connect(broker.grpc_address()).await?;
    let admin = client.admin();
    let producer = client.producer().build().await?;
    admin.create_topic(NewTopic::named("idle")).await?;
    for topic in ["written", "read", "forced", "piped"] {
        admin.create_topic(NewTopic::named(topic)).await?;
        producer.send(Record::to(topic).value("v").timestamp_ms(1000)).await?.await?;
    }
    let mut consumer = client.consumer().group("billing").topics(["read", "forced", "piped"]).build().await?;
    tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;

    // No, only Enter, Ctrl-D and Ctrl-C.
    for (answer, code) in [("n\n", 1), ("\n", 1), ("\x04", 1), ("\x03", 130)] {
        let shown = delete(&address, "idle read", answer, code)?;
        ensure!(shown.contains("topic 'read' has 1 active consumer in group 'billing'"), "{shown}");
    }
    for args in ["idle", "forced --yes", "piped </dev/null", "missing --if-exists"] {
        let shown = delete(&address, args, "n\n", 0)?;
        ensure!(!shown.contains(PROMPT), "{args}: {shown}");
    }
    ensure!(delete(&address, "read", "YES\n", 0)?.contains(PROMPT));

    // Each command still finds the record, so the one before it has deleted nothing.
    for args in ["delete written", "delete-records written -p 0 --before 1", "purge written"] {
        let shown = in_terminal(&address, &format!("topic {args}"), "n\n", 1)?;
        ensure!(shown.contains("1 record of topic 'written'"), "{args}: {shown}");
    }
    ensure!(in_terminal(&address, "topic purge written", "y\n", 0)?.contains(PROMPT));
    ensure!(!in_terminal(&address, "topic purge written", "n\n", 0)?.contains(PROMPT));

    let topics = admin.list_topics().await?.into_iter().filter(|topic| !topic.internal);
    let left: Vec<String> = topics.map(|topic| topic.name).collect();
    ensure!(left == ["written"], "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_that_cannot_fence_asks_and_keeps_its_question_visible() -> Result<()> {
    let fixture = crate::fixture()?;
    let other_fixture = crate::fixture()?;
    let source = block_in_place(|| fixture.small_broker().start())?;
    let target = block_in_place(|| other_fixture.small_broker().start())?;
    Client::connect(source.grpc_address()).await?.admin().create_topic(NewTopic::named("t")).await?;
    let cairn = CommandLine::new(crate::programs::cairn(), target.grpc_address());
    let _link =
        MirrorProcess::spawn(cairn.command(["link", "run", "old", "t", "--source", source.grpc_address()]))?;
    let promote = format!("link promote old t --source {}", source.grpc_address());
    let is_linked = async || {
        let dry_run = cairn.run(promote.split_whitespace().chain(["--no-fence", "--dry-run"]))?;
        Ok(dry_run.expect_code(0).ok())
    };
    eventually("the link has the topic", is_linked).await?;

    let shown = in_terminal(target.grpc_address(), &promote, "n\n", 1)?;
    ensure!(shown.contains("its producers? [y/N] n") && shown.contains("--no-fence"), "{shown:?}");
    let shown = in_terminal(target.grpc_address(), &format!("{promote} --fence"), "y\n", 1)?;
    ensure!(!shown.contains(PROMPT), "{shown:?}");
    let shown = in_terminal(target.grpc_address(), &promote, "y\n", 0)?;
    ensure!(shown.contains("promoted"), "{shown:?}");
    Ok(())
}
