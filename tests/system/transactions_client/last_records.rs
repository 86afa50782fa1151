//! The position `-N` counts records, although markers and aborted records take offsets.

use super::{Scenario, record, wait_for_markers};
use anyhow::Result;
use cairn_tests::http::Http;
use tokio::task::block_in_place;

/// Writes the digits to partition 0 of "out", each in its own transaction. Those from 5 to 7 and 9 are aborted.
async fn digits() -> Result<Scenario> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("till").await?;
    for digit in 0..10 {
        let mut transaction = producer.begin();
        transaction.send(record("out", 0, &digit.to_string()).key("k")).await?;
        transaction.flush().await?;
        match digit {
            5..=7 | 9 => transaction.abort().await?,
            _ => drop(transaction.commit().await?),
        }
    }
    wait_for_markers(&scenario.client).await?;
    Ok(scenario)
}

#[tokio::test(flavor = "multi_thread")]
async fn consume_counts_records_from_the_end() -> Result<()> {
    let scenario = digits().await?;
    let cairn = scenario.fixture.cairn(&scenario.broker);
    for (options, expected) in [
        ("--from -0 -e", ""),
        ("--from -1 -e", "8"),
        ("--from -3 -e", "348"),
        ("--from -7 -e", "012348"),
        ("--from -2 -n 2", "48"),
        ("--from -3 -e --isolation read-uncommitted", "789"),
        ("--from -4 --until -2", "23"),
        ("--from -2 --key k", "48"),
    ] {
        let printed = block_in_place(|| cairn.run(format!("consume out -f %v {options}").split(' ')))?;
        assert_eq!(printed.expect_code(0)?.text()?, expected, "{options}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn http_api_counts_records_from_the_end() -> Result<()> {
    let scenario = digits().await?;
    let http = Http::new(scenario.broker.http_address(), None);
    for (count, expected) in [(0, ""), (1, "8"), (3, "348"), (7, "012348")] {
        let page = http.ok(&format!("GET topics/out/records?from=-{count}"), "").await?;
        let records = page["records"].as_array().into_iter().flatten();
        let values: String = records.filter_map(|record| record["value"]["text"].as_str()).collect();
        assert_eq!(values, expected, "{count}");
    }
    Ok(())
}
