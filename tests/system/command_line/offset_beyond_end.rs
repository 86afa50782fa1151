//! No interface reports a committed offset beyond the log's end as caught up.

use super::{json, run_with_input, start_broker, text};
use anyhow::{Result, ensure};
use cairn_client::Client;
use cairn_tests::{doctor::Doctor, fixture::stop_cleanly, http::Http, waiting::eventually};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_interface_shows_the_offset_and_no_lag() -> Result<()> {
    let (_fixture, broker, cairn) = block_in_place(start_broker)?;
    let run = |line| block_in_place(|| text(&cairn, line));
    run("topic create t -p 1")?;
    block_in_place(|| run_with_input(&cairn, "produce t", "a\nb\nc\n"))?.expect_code(0)?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().set_group_offsets("billing", [("t".to_owned(), 0, 15)]).await?;

    let described = run("group describe billing")?;
    let expected = "\nthe committed offset is beyond the end in 1 partition\n\
        t/0 ends at 3: the group can skip new records below offset 15, unless you reset its offsets\n";
    ensure!(described.ends_with(expected), "{described}");
    let partition = block_in_place(|| json(&cairn, "group describe billing"))?[0]["partitions"][0].take();
    ensure!(partition["beyond_end"] == true && partition["lag_records"].is_null(), "{partition}");

    let http = Http::new(broker.http_address(), None);
    let offset = http.ok("GET groups/billing/offsets", "").await?[0].take();
    ensure!(
        offset["high_watermark"] == 3 && offset["lag"].is_null() && offset["lag_ms"].is_null(),
        "{offset}"
    );
    let group = http.ok("GET groups", "").await?["items"][0].take();
    ensure!(group["name"] == "billing" && group["lag"].is_null(), "{group}");
    ensure!(http.get("/console/group?name=billing").await?.1.contains(">beyond the end<"));
    let metrics = eventually("the metrics have the offset", async || {
        let (_, metrics) = http.get("/metrics").await?;
        Ok(metrics
            .contains(r#"cairn_group_offsets_beyond_end{group="billing",topic="t"} 1"#)
            .then_some(metrics))
    })
    .await?;
    ensure!(!metrics.contains("cairn_group_lag_records{"), "{metrics}");

    let doctor = Doctor::new(cairn.clone());
    doctor.finds("offset-beyond-end", "billing").await?;
    let reset = async { run("group reset-offsets billing --all-topics --to latest").map(drop) };
    doctor.resolve("offset-beyond-end", reset).await?;
    ensure!(run("group describe billing")?.ends_with("\ncaught up\n"));
    block_in_place(|| stop_cleanly(broker))
}
