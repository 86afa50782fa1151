//! Development mode and Kafka's variables, in a running broker.

use super::run;
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_tests::fixture::stop_cleanly;
use std::process::Command;

#[test]
fn kafka_variables_apply_in_development_mode_and_are_otherwise_named() -> Result<()> {
    for (dev, partitions) in [("true", 3), ("false", 1)] {
        let fixture = fixture()?;
        let broker = fixture
            .small_broker()
            .environment("CAIRN_DEV", dev)
            .environment("KAFKA_NUM_PARTITIONS", "3")
            .environment("KAFKA_SSL_KEY_PASSWORD", "hunter2")
            .expecting_warning("ignoring Kafka's variables")
            .start()?;
        fixture.cairn(&broker).run(["topic", "create", "orders"])?.expect_code(0)?;
        let topic =
            fixture.cairn(&broker).run(["--output", "json", "topic", "describe", "orders"])?.json()?;
        ensure!(topic["partition_details"].as_array().map(Vec::len) == Some(partitions), "{topic}");

        let output = broker.output();
        let is_dev = dev == "true";
        ensure!(output.contains(r#""relaxed":"group-initial-rebalance-delay-ms=0 "#) == is_dev, "{output}");
        ensure!(output.contains("applying Kafka's variables KAFKA_NUM_PARTITIONS") == is_dev, "{output}");
        ensure!(output.contains("ignoring Kafka's variables KAFKA_NUM_PARTITIONS") != is_dev, "{output}");
        ensure!(output.contains("KAFKA_SSL_KEY_PASSWORD") && !output.contains("hunter2"), "{output}");
        stop_cleanly(broker)?;
    }
    Ok(())
}

#[test]
fn listener_that_needs_sasl_stops_the_broker() -> Result<()> {
    let fixture = fixture()?;
    let mut broker = Command::new(crate::programs::broker());
    broker.args(["--dev", "--data-dir"]).arg(fixture.data());
    let output = run(&mut broker, &[("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:0")])?.expect_code(2)?;
    ensure!(output.errors.contains("needs SASL_PLAINTEXT"), "{}", output.errors);
    Ok(())
}

#[test]
fn help_wraps_at_the_given_width() -> Result<()> {
    let output =
        run(Command::new(crate::programs::broker()).arg("--help"), &[("COLUMNS", "60")])?.expect_code(0)?;
    let text = output.text()?;
    ensure!(text.contains("--dev") && text.lines().all(|line| line.len() <= 60), "{text}");
    Ok(())
}
