//! Each cluster has its own authority, user and profile, and the user has only the ACLs that the manual lists.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput, finish},
    fixture::Fixture,
    mirror::MirrorProcess,
    process::BrokerProcess,
    waiting::eventually,
};
use std::{fs, path::Path, time::Duration};

const MANUAL: &str = include_str!("../../../docs/operate/mirror.md");

fn run(profiles: &Path, line: &str, input: &str) -> Result<CommandOutput> {
    let mut command = CommandLine::new(crate::programs::cairn(), "").command(line.split_whitespace());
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
    let mirror = "mirror orders --name east --groups billing --source-profile east-mirror --target-profile west-mirror -e";
    ok("--profile east produce orders --create", "a\nb\n")?;
    let errors = run(profiles, mirror, "")?.expect_code(1)?.errors;
    ensure!(errors.contains("source: ") && errors.contains("User:mirror"), "{errors}");

    let commands = MANUAL
        .lines()
        .filter(|line| line.contains(" acl allow "))
        .filter_map(|line| line.strip_prefix("cairn "));
    for line in commands {
        ok(&line.replace("NAME", "east"), "")?;
    }
    ok("--profile west topic create cairn-mirror-other", "")?;
    let foreign =
        run(profiles, "--profile west-mirror produce cairn-mirror-other", "x\n")?.expect_code(1)?.errors;
    ensure!(foreign.contains("User:mirror"), "{foreign}");
    ok(mirror, "")?;
    ok("--profile east topic alter orders --partitions 2 --config retention.ms=1d", "")?;
    ok("--profile east produce orders --partition 0", "c\n")?;
    ok("--profile east group reset-offsets billing --topic orders --partition 0 --to 1", "")?;
    ok(mirror, "")?;
    assert_eq!(ok("--profile west consume orders --group billing --count 2", "")?.text()?, "b\nc\n");

    // The mirror may see these on the source, but may not read the topic there, nor commit for the group on the target.
    ok("--profile east produce secret --create", "s\n")?;
    ok("--profile east acl allow mirror --operation describe,describe-configs --topic secret", "")?;
    ok("--profile west acl allow mirror --operation create,read,write --topic secret", "")?;
    ok("--profile east consume orders --group audit --from beginning --count 1", "")?;
    ok("--profile east acl allow mirror --operation describe --group audit", "")?;
    ok("--profile east produce orders --partition 0", "d\n")?;
    let errors =
        run(profiles, &mirror.replace("--groups billing", "secret --groups .*"), "")?.expect_code(1)?.errors;
    ensure!(errors.contains("topic secret failed") && errors.contains("group audit failed"), "{errors}");
    assert_eq!(ok("--profile west consume orders --group billing --count 1", "")?.text()?, "d\n");
    let status = ok("mirror status --target-profile west-mirror --lag-from-profile east-mirror", "")?;
    ensure!(status.text()?.contains("group audit failed"), "{}", status.text()?);

    let mut command = CommandLine::new(crate::programs::cairn(), "1").command(mirror.split(' '));
    command.env("CAIRN_PROFILES_FILE", profiles).env("CAIRN_PASSWORD", "of one cluster");
    let errors = finish(command.spawn()?, b"", Duration::from_secs(60))?.expect_code(2)?.errors;
    ensure!(errors.contains("would be sent to both clusters"), "{errors}");
    Ok(())
}

#[test]
fn schema_that_the_mirror_may_not_read_stops_the_topic_and_names_the_permission() -> Result<()> {
    let fixture = crate::fixture()?;
    let profiles = &fixture.path().join("profiles.toml");
    let _brokers = [start(&fixture, profiles, "east")?, start(&fixture, profiles, "west")?];
    let ok = |line: &str, input: &str| run(profiles, line, input)?.expect_code(0);
    let commands = MANUAL.lines().filter(|line| line.contains(" acl allow "));
    for line in commands.filter_map(|line| line.strip_prefix("cairn ")) {
        ok(&line.replace("NAME", "east"), "")?;
    }
    for site in ["east", "west"] {
        ok(&format!("--profile {site} schema register com.shop.Order - --type avro"), r#""long""#)?;
    }
    // The id 1, and the number 21 in Avro.
    ok("--profile east produce orders --create", "\0\0\0\0\x01*\n")?;
    let mirror = "mirror orders --name east --source-profile east-mirror --target-profile west-mirror -e";
    for (site, side) in [("east", "source"), ("west", "target")] {
        let errors = run(profiles, mirror, "")?.expect_code(1)?.errors;
        ensure!(errors.contains(&format!("on the {side}, allow it the operation describe")), "{errors}");
        ok(&format!("--profile {site} acl allow mirror --operation describe --topic com.shop.Order"), "")?;
    }
    ok(mirror, "").map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_mirror_uses_renewed_certificates_and_passwords() -> Result<()> {
    let fixture = crate::fixture()?;
    let root = fixture.path().display();
    let profiles = &fixture.path().join("profiles.toml");
    let ok = |line: String, input: &str| run(profiles, &line, input)?.expect_code(0);
    let _west = start(&fixture, profiles, "west")?;
    // Each call replaces the source's authority, and with it the mirror's certificate.
    let secure_source = |name: &str, address: &str| {
        ok(format!("security init {root}/{name} --hosts localhost --client app --acl-mode audit"), "")?;
        for file in ["ca.pem", "app.pem", "app.key"] {
            fs::copy(format!("{root}/{name}/clients/{file}"), format!("{root}/{file}"))?;
        }
        let command = fixture.broker().argument(format!("--security-dir={root}/{name}/broker-1"));
        command.argument(format!("--listeners=grpc://{address}?auth=mtls")).expecting_warning("WARN").start()
    };
    let address = cairn_tests::ports::reserved_address()?;
    let east = secure_source("first", &address)?;
    let files = format!("--ca-file {root}/ca.pem --cert-file {root}/app.pem --key-file {root}/app.key");
    ok(format!("profile set east --broker {address} {files}"), "")?;
    ok("--profile east produce orders --create".into(), "a\n")?;
    let line = "mirror orders --source-profile east --target-profile west";
    let mut command = CommandLine::new(crate::programs::cairn(), "1").command(line.split(' '));
    command.env("CAIRN_PROFILES_FILE", profiles);
    let mirror = MirrorProcess::spawn(command)?;
    let copied = async |count: f64| {
        let enough =
            async || Ok(mirror.metric("cairn_mirror_records_total").await?.filter(|total| *total >= count));
        eventually("copied records", enough).await.with_context(|| mirror.output())
    };
    copied(1.0).await?;

    ok("--profile west user set-password admin --from-file -".into(), "a renewed password")?;
    fs::write(format!("{root}/west/clients/admin.password"), "a renewed password")?;
    east.kill()?;
    let _east = secure_source("second", &address)?;
    ok("--profile east produce orders".into(), "b\n")?;
    copied(2.0).await.map(drop)
}
