//! Each cluster has its own authority, user and profile, and the user has only the ACLs that the manual lists.

use super::CAIRN;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput, finish},
    fixture::Fixture,
    process::BrokerProcess,
};
use std::{fs, path::Path, time::Duration};

const MANUAL: &str = include_str!("../../../docs/mirror.md");

fn run(profiles: &Path, line: &str, input: &str) -> Result<CommandOutput> {
    let mut command = CommandLine::new(CAIRN, "").command(line.split_whitespace());
    command.env_remove("CAIRN_BROKER").env("CAIRN_PROFILES_FILE", profiles);
    finish(command.spawn()?, input.as_bytes(), Duration::from_secs(60)).with_context(|| line.to_owned())
}

/// Starts a secure broker, and saves the profiles `NAME` for its admin and `NAME-mirror` for the user `mirror`.
fn start(fixture: &Fixture, profiles: &Path, name: &str) -> Result<BrokerProcess> {
    let ok = |line: String| run(profiles, &line, "")?.expect_code(0);
    let files = fixture.path().join(name).display().to_string();
    ok(format!("security init {files} --hosts localhost"))?;
    let command =
        fixture.broker_on(format!("{files}-data")).argument(format!("--security-dir={files}/broker-1"));
    let broker = command.argument("--offsets-topic-partitions=1").expecting_warning("WARN").start()?;
    let connection = format!("--broker {} --ca-file {files}/clients/ca.pem", broker.grpc_address());
    ok(format!(
        "profile set {name} {connection} --username admin --password-file {files}/clients/admin.password"
    ))?;
    let user = ok(format!("--profile {name} user create mirror --output json"))?.json()?;
    fs::write(format!("{files}/mirror.password"), user["password"].as_str().context("a password")?)?;
    ok(format!(
        "profile set {name}-mirror {connection} --username mirror --password-file {files}/mirror.password"
    ))?;
    Ok(broker)
}

#[test]
fn profiles_and_the_documented_acls_are_enough() -> Result<()> {
    let fixture = crate::fixture()?;
    let profiles = &fixture.path().join("profiles.toml");
    let _brokers = [start(&fixture, profiles, "east")?, start(&fixture, profiles, "west")?];
    let ok = |line: &str, input: &str| run(profiles, line, input)?.expect_code(0);
    let mirror =
        "mirror orders --groups billing --source-profile east-mirror --target-profile west-mirror -e";
    ok("--profile east produce orders --create", "a\nb\n")?;
    let errors = run(profiles, mirror, "")?.expect_code(1)?.errors;
    ensure!(errors.contains("source: ") && errors.contains("User:mirror"), "{errors}");

    let commands = MANUAL
        .lines()
        .filter(|line| line.contains(" acl allow "))
        .filter_map(|line| line.strip_prefix("cairn "));
    for line in commands {
        ok(line, "")?;
    }
    ok(mirror, "")?;
    ok("--profile east topic alter orders --partitions 2 --config retention.ms=1d", "")?;
    ok("--profile east produce orders --partition 0", "c\n")?;
    ok("--profile east group reset-offsets billing --topic orders --partition 0 --to 1", "")?;
    ok(mirror, "")?;
    assert_eq!(ok("--profile west consume orders --group billing --count 2", "")?.text()?, "b\nc\n");

    let mut command = CommandLine::new(CAIRN, "1").command(mirror.split(' '));
    command.env("CAIRN_PROFILES_FILE", profiles).env("CAIRN_PASSWORD", "of one cluster");
    let errors = finish(command.spawn()?, b"", Duration::from_secs(60))?.expect_code(2)?.errors;
    ensure!(errors.contains("would be sent to both clusters"), "{errors}");
    Ok(())
}
