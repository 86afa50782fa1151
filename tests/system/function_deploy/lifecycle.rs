//! A function from its first deployment to its deletion, and the deployments that are rejected.

use super::{Background, expect, json, manual_script, run, wait_for};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{fixture::stop_cleanly, http::Http};
use std::io::{BufRead as _, BufReader};

#[tokio::test]
async fn manuals_function_is_deployed_updated_replayed_and_deleted() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().argument("--offsets-topic-partitions=1").start()?;
    let cairn = &fixture.cairn(&broker);
    let _worker = Background::start(cairn, "function worker")?;
    expect(cairn, &manual_script("cairn topic create"), 0, r#"{"id":1,"customer":"ada"}"#)?;
    let outputs = "cairn consume big-orders --exit-at-end | tr '\\n' ' '";

    // The new version continues after the first record, and gets the one that arrives during the pause.
    let deploy = "cairn function deploy big --from orders --to big-orders --jq '.id | debug'";
    run(cairn, r#"cairn function pause big && echo '{"id": 2}' | cairn produce orders"#)?;
    let updated = run(cairn, &format!("{deploy} --start beginning"))?;
    for text in ["version 2", "is paused", "--start has no effect"] {
        ensure!(updated.contains(text), "{updated}");
    }
    expect(cairn, deploy, 0, "unchanged at version 2")?;
    let listed = json(cairn, "function list")?.remove(0);
    ensure!(listed["state"] == "paused" && listed["lag"] == 1, "{listed}");
    let mut follower = Background::start(cairn, "function logs big --follow")?;
    run(cairn, "cairn function resume big")?;
    wait_for(cairn, outputs, r#""ada"} 2 "#).await?;
    wait_for(cairn, "cairn function logs big", "DEBUG").await?;
    let mut followed = BufReader::new(follower.0.stdout.take().context("a pipe")?).lines();
    ensure!(followed.any(|line| line.is_ok_and(|line| line.contains("DEBUG"))));

    run(cairn, &manual_script("reset-offsets"))?;
    wait_for(cairn, outputs, r#""ada"} 2 1 2 "#).await?;
    run(cairn, r"printf '\033[2J\n' | cairn produce orders")?;
    wait_for(cairn, "cairn function describe big", "5 in, 4 out, 1 dead letter,").await?;
    expect(cairn, "cairn function describe big", 0, "partition 0, offset 2: ")?;

    // The name's next function starts afresh.
    expect(cairn, "cairn function delete big && cairn group list", 0, "no groups yet")?;
    expect(cairn, "cairn function describe big", 4, "function 'big' does not exist")?;
    run(cairn, &format!(r#"echo '{{"id": 3}}' | cairn produce orders && {deploy} --start end"#))?;
    run(cairn, r#"echo '{"id": 4}' | cairn produce orders"#)?;
    wait_for(cairn, outputs, r#""ada"} 2 1 2 4 "#).await?;
    wait_for(cairn, "cairn function describe big", "1 in, 1 out, 0 dead letters").await
}

#[tokio::test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn start_is_fixed_without_a_worker_and_rejections_change_nothing() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().argument("--offsets-topic-partitions=1").start()?;
    let cairn = &fixture.cairn(&broker);
    run(cairn, "cairn topic create a b c && seq 3 | cairn produce a")?;
    expect(cairn, "cairn function list", 0, "no functions in pool 'default'")?;
    expect(cairn, "cairn function pause f", 4, "does not exist")?;
    expect(
        cairn,
        "cairn function deploy f --from a --to b --jq . --start end",
        0,
        "run: cairn function worker",
    )?;
    run(cairn, "cairn function deploy f --pool other --from a --to c --jq . --start -2 --on-error skip")?;
    run(cairn, "echo 4 | cairn produce a")?;
    let topics = json(cairn, "topic list")?;
    let functions = json(cairn, "function list")?;
    ensure!(functions[0]["state"] == "no-worker" && functions[0]["lag"] == 1, "{functions:?}");
    ensure!(json(cairn, "function describe f --pool other")?[0]["lag"] == 3);

    for (arguments, code, message) in [
        ("g --from a --to c --jq 'select('", 2, "jq"),
        ("g --from a --to c --jq .", 2, "--start beginning"),
        ("g --from a --to missing --jq .", 4, "cairn topic create missing"),
        ("g --from missing --to c --jq .", 4, "cairn topic create missing"),
        ("g --from a --to a --jq .", 2, "its input topic"),
        ("g --from b --to a --jq .", 1, "b -> function g -> a -> function f -> b"),
        ("g --from f-dead-letters --to a --jq .", 1, "cycle"),
        ("g --from b --to c --jq . --dead-letter-topic a", 1, "cycle"),
        ("g --from a --to cairn-functions-other --jq .", 2, "belongs to a pool"),
        ("g --from a --to __consumer_offsets --jq .", 2, "internal topic"),
        ("g --from a --to c --wasm /dev/null", 2, "not a WebAssembly module"),
        ("g --from a --to c --wasm /dev/zero", 2, "larger than 32 MiB"),
        ("g --from a --to c --jq . --memory 1KiB", 2, "memory limit"),
        ("'g;h' --from a --to c --jq .", 2, "a function name has"),
        ("f --from c --to b --jq .", 1, "cannot change its input"),
    ] {
        expect(cairn, &format!("cairn function deploy {arguments}"), code, message)?;
    }
    let declared = r#"echo 'functions = [{name = "g", from = "a", to = "c", jq = "."}]'"#;
    expect(cairn, &format!("{declared} | cairn apply -f - --dry-run"), 1, "set start to beginning or end")?;
    let http = Http::new(broker.http_address(), None);
    let request = r#"{"from": "a", "to": ["c"], "jq": "."}"#;
    assert_eq!(http.error("PUT functions/default/g", request).await?, "400 INVALID_REQUEST");
    assert_eq!((json(cairn, "topic list")?, json(cairn, "function list")?), (topics, functions));

    // Only the option changes the form of a function's numbers.
    let deploy = "cairn function deploy g --from a --to c --jq .";
    run(cairn, &format!("{deploy} --numbers strings --start end"))?;
    let repeated = run(cairn, deploy)?;
    ensure!(repeated.contains("unchanged at version 1") && repeated.contains("as strings"), "{repeated}");
    expect(cairn, &format!("{deploy} --on-error skip"), 0, "as strings")?;
    expect(cairn, "cairn export --only functions", 0, r#"numbers = "strings""#)?;
    expect(cairn, &format!("{deploy} --on-error skip --numbers typed"), 0, "deployed version 3")?;

    // Stray records harm only the function whose definition they overwrite, and that one keeps its position.
    let strays = r#"printf '%s\n' 'f=junk' 'new={"format":99}' 'no name=x'"#;
    run(cairn, &format!("{strays} | cairn produce cairn-functions-default --partition 0 -K ="))?;
    run(cairn, "echo g/w=junk | cairn produce cairn-function-status-default -K =")?;
    let states: Vec<_> = json(cairn, "function list")?.iter().map(|row| row["state"].clone()).collect();
    assert_eq!(states, ["unreadable", "no-worker", "unreadable"]);
    expect(cairn, "cairn function deploy new --from a --to c --jq .", 1, "needs a newer version")?;
    run(cairn, "cairn function deploy f --from a --to b --jq .")?;
    let _worker = Background::start(cairn, "function worker")?;
    assert_eq!(run(cairn, "cairn consume b --count 1 2>/dev/null")?, "4\n");
    run(cairn, "cairn function delete new").map(drop)
}

#[tokio::test]
async fn unions_are_bare_from_level_6_and_a_stored_function_keeps_its_form() -> Result<()> {
    let fixture = crate::fixture()?;
    let command = || fixture.broker().argument("--offsets-topic-partitions=1");
    let deploy = |name: &str| format!("cairn function deploy {name} --from a --to b --jq .");
    let broker = command().argument("--feature-level-max=5").start()?;
    let cairn = &fixture.cairn(&broker);
    run(cairn, "cairn topic create a b")?;
    expect(cairn, &(deploy("old") + " --unions bare"), 1, "need feature level 6")?;
    expect(cairn, &deploy("old"), 0, "as an object")?;
    expect(cairn, "cairn consume cairn-functions-default --partition 0 -e", 0, r#"{"format":2,"#)?;
    stop_cleanly(broker)?;

    let broker = command().start()?;
    let cairn = &fixture.cairn(&broker);
    wait_for(cairn, "cairn cluster status", "feature level 6").await?;
    expect(cairn, &deploy("old"), 0, "unchanged at version 1")?;
    run(cairn, &deploy("new"))?;
    expect(
        cairn,
        "cairn export --only functions | grep unions | tr -d '\\n'",
        0,
        r#""bare"unions = "wrapped""#,
    )?;
    expect(cairn, &(deploy("old") + " --unions bare"), 0, "deployed version 2")?;
    stop_cleanly(broker)
}
