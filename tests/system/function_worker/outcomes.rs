//! Each committed input has exactly one outcome, whichever way it fails, and no function delays another.

use super::{Site, value_of};
use anyhow::Result;
use cairn_client::{ConsumedRecord, Record};
use cairn_tests::process_status::peak_bytes;
use serde_json::json;

const DEPLOY: &str = r#"
    set -e
    cairn topic create small --partitions 1 --config max.message.bytes=1000
    cairn topic create keyed --partitions 1 --config cleanup.policy=compact
    cairn topic create typed --partitions 1 --config confluent.value.schema.validation=true
    cairn topic create recent --partitions 1 --config message.timestamp.before.max.ms=3600000
    cairn topic create f-dead-letters --partitions 1 --config max.message.bytes=2000
    cairn function deploy f --from in --to plain,small,keyed,typed,recent --record-timeout 200ms --route '"plain", $value.to[]?' \
        --jq 'if .loop then until(false; .) elif .crash then (def f: 1 + f; f) elif .fail then (1, error(.fail)) else .pad // .n end'
"#;

pub(super) fn header(letter: &ConsumedRecord, name: &str) -> String {
    let value = letter.headers.last(&format!("__dlq.errors.{name}")).and_then(|header| header.value);
    String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_and_rejected_records_become_dead_letters_and_the_others_pass() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in", "plain"]).await?;
    site.run(DEPLOY)?;
    let input = |value: serde_json::Value| Record::to("in").value(value.to_string()).header("trace", "t");
    let failing = [
        (Record::to("in").value("not JSON"), "JSON"),
        (input(json!({ "fail": "on purpose" })), "on purpose"),
        (input(json!({ "loop": true })), "time"),
        (input(json!({ "crash": true })), ""),
        (input(json!({ "n": -1, "to": ["nowhere"] })), "nowhere"),
        (input(json!({ "n": -1, "to": ["keyed"] })), "needs a key"),
        (input(json!({ "n": -1, "to": ["typed"] })), "schema id"),
        (input(json!({ "n": -1, "to": ["recent"] })).timestamp_ms(1), "message.timestamp.before.max.ms"),
        (input(json!({ "pad": "x".repeat(1200), "to": ["small"] })), "max.message.bytes"),
        (input(json!({ "pad": "x".repeat(5000), "to": ["small"] })), "too large to copy"),
    ];
    let good = |n: usize| input(json!({ "n": n, "to": ["small", "keyed", "recent"] })).key(n.to_string());
    site.send(failing.iter().enumerate().flat_map(|(n, (record, _))| [record.clone(), good(n)])).await?;
    let mut producer = site.client.producer().transactional("aborted").build().await?;
    let mut transaction = producer.begin();
    transaction.send(good(99)).await?;
    transaction.flush().await?;
    transaction.abort().await?;

    let worker = site.worker("--idle-timeout 100ms")?;
    let letters = site.read("f-dead-letters", failing.len()).await?;
    let counters = json!({ "input": 20, "output": 40, "dead_letters": 10, "skipped": 0, "lost": 0 });
    site.wait_for("f", "/counters", counters).await?;
    for topic in ["plain", "small", "keyed", "recent"] {
        site.expect(topic, 0..failing.len()).await?;
    }
    assert_eq!(letters.len(), failing.len());
    for (index, (letter, (_, reason))) in letters.iter().zip(&failing).enumerate() {
        let origin = ["topic", "partition", "offset", "group"].map(|name| header(letter, name));
        assert_eq!(origin, ["in", "0", &(2 * index).to_string(), "cairn-function-f"]);
        assert!(header(letter, "message").contains(reason), "{reason}: {}", header(letter, "message"));
    }
    assert_eq!(value_of(&letters[1]), r#"{"fail":"on purpose"}"#);
    assert!(letters[1].headers.last("trace").is_some() && letters[9].value.is_none());

    // The position passes the aborted record, and the function wakes after it has scaled to zero.
    site.wait_for("f", "/state", "idle").await?;
    let group = site.client.admin().describe_group("cairn-function-f").await?;
    assert_eq!((group.offsets[0].offset, group.members.len()), (22, 1));
    site.send([good(10)]).await?;
    site.expect("plain", 0..=10).await?;
    assert_eq!(worker.events()?, ["ready", "started"]);
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn large_outputs_take_bounded_memory_beside_a_function_that_hangs() -> Result<()> {
    const INPUTS: usize = 24;
    let site = Site::start().await?;
    let topics: Vec<String> = (0..16).map(|index| format!("out-{index}")).collect();
    site.create(&topics.iter().map(String::as_str).chain(["in", "hung"]).collect::<Vec<_>>()).await?;
    // An output keeps its input's header, so the 8 MiB of input that a worker reads ahead become 128 MiB.
    site.send(vec![Record::to("in").value("1").header("pad", vec![b'x'; 512 << 10]); INPUTS]).await?;
    let deploy = "cairn function deploy --from in --start beginning";
    site.run(&format!("{deploy} hang --to hung --record-timeout 60s --jq 'until(false; .)'"))?;
    site.run(&format!("{deploy} inflate --to {} --jq .", topics.join(",")))?;
    let worker = site.worker("")?;
    site.wait_for("inflate", "/counters/output", INPUTS * topics.len()).await?;
    let peak = peak_bytes(worker.child.id())?;
    println!("the worker took {} MiB", peak >> 20);
    assert!(peak < 192 << 20);
    site.wait_for("hang", "/state", "running").await?;
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_record_deletes_its_key_only_between_compacted_topics() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["events"]).await?;
    site.run("cairn topic create in rows --partitions 1 --config cleanup.policy=compact")?;
    site.run("cairn function deploy f --from in --to rows,events --jq '.n | select(. != 2)'")?;
    let values = [json!({ "n": 1 }), json!({ "n": 2 }), json!({ "n": null }), json!({ "n": 4 })];
    site.send(values.map(|value| Record::to("in").key("k").value(value.to_string()))).await?;
    let _worker = site.worker("")?;
    for (topic, expected) in [("rows", &[true, false, false, true][..]), ("events", &[true, false, true])] {
        let records = site.read(topic, expected.len()).await?;
        assert_eq!(
            records.iter().map(|record| record.value.is_some()).collect::<Vec<_>>(),
            expected,
            "{topic}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn filter_deletes_nothing_from_an_output_that_another_function_writes() -> Result<()> {
    let site = Site::start().await?;
    site.run("cairn topic create in rows --partitions 1 --config cleanup.policy=compact")?;
    site.run("cairn function deploy low --from in --to rows --jq 'select(.n < 5)'")?;
    site.run("cairn function deploy high --from in --to rows --jq 'select(.n >= 5)'")?;
    // Each function would write a tombstone before its last value.
    let rows = [("a", 1), ("b", 9), ("c", 2), ("d", 8)];
    site.send(rows.map(|(key, n)| Record::to("in").key(key).value(json!({ "n": n }).to_string()))).await?;
    let _worker = site.worker("")?;
    let records = site.read("rows", rows.len()).await?;
    assert!(records.iter().all(|record| record.value.is_some()), "{records:?}");
    Ok(())
}
