//! The commands that set up and manage security.

use super::{Directory, Secured, cairn};
use anyhow::{Context as _, Result, ensure};
use cairn_security::authority::{Authority, Purpose};
use cairn_tests::{
    command_line::{CommandOutput, finish},
    doctor::Doctor,
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::fs::PermissionsExt as _,
    time::{Duration, UNIX_EPOCH},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command with the generated profile. An empty `broker` leaves the profile's addresses in force.
pub(super) fn as_admin(files: &Directory, broker: &str, arguments: &[&str]) -> Result<CommandOutput> {
    let mut command = cairn(broker).command(arguments);
    command.env_remove("CAIRN_PROFILE").env("CAIRN_PROFILES_FILE", files.0.join("clients/profiles.toml"));
    if broker.is_empty() {
        command.env_remove("CAIRN_BROKER");
    }
    finish(command.spawn()?, b"", TIMEOUT)
}

#[tokio::test]
async fn users_acls_and_quotas_are_managed_and_a_denial_names_the_permission() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let address = secured.broker.grpc_address();
    let run = |line: &str| {
        as_admin(&secured.files, address, &line.split(' ').chain(["--output", "json"]).collect::<Vec<_>>())
    };
    let lines = |line: &str| run(line)?.expect_code(0)?.json_lines();
    let password = lines("user create shop")?[0]["password"].as_str().context("a password")?.to_owned();
    ensure!(run("user create shop")?.expect_code(1)?.errors.contains("already exists"));
    assert_eq!(
        lines("user list")?.iter().map(|user| &user["super_user"]).collect::<Vec<_>>(),
        [true, false, false]
    );
    let ca = secured.files.0.join("clients/ca.pem");
    let produce = |password: &str| {
        let mut command = cairn(address).command(["produce", "present", "--username", "shop"]);
        finish(command.env("CAIRN_CA_FILE", &ca).env("CAIRN_PASSWORD", password).spawn()?, b"line\n", TIMEOUT)
    };
    ensure!(produce("wrong")?.expect_code(1)?.errors.contains("the password is wrong"));
    ensure!(produce(&password)?.expect_code(1)?.errors.contains("no ACL allows User:shop the operation"));
    assert_eq!(
        lines("acl allow shop --operation write,read --topic pre --group g --prefixed")?[0]["created"]
            .as_array()
            .map(Vec::len),
        Some(4)
    );
    produce(&password)?.expect_code(0)?;
    // Hidden settings must not pass for a topic without compaction.
    let mut erase = cairn(address).command("topic erase present -k k --yes --username shop".split(' '));
    let erase = erase.env("CAIRN_CA_FILE", &ca).env("CAIRN_PASSWORD", &password).spawn()?;
    ensure!(finish(erase, b"", TIMEOUT)?.expect_code(1)?.errors.contains("describe-configs"));
    assert_eq!(lines("acl list --topic present")?.len(), 2);
    run("acl delete")?.expect_code(2)?;
    lines("acl delete User:shop --operation read")?;
    assert_eq!(
        lines("acl list")?.iter().map(|acl| &acl["operation"]).collect::<Vec<_>>(),
        ["write", "write"]
    );
    assert_eq!(lines("acl mode")?, [json!({ "mode": "enforce" })]);

    lines("quota set --user <default> --client-id batch producer_byte_rate=1MiB")?;
    let expected = json!({ "entity": { "user": null, "client_id": "batch" }, "values": { "producer_byte_rate": 1_048_576.0 } });
    assert_eq!(lines("quota list")?, [expected]);
    ensure!(
        run("quota set --ip 10.0.0.1 producer_byte_rate=1")?
            .expect_code(1)?
            .errors
            .contains("applies to a user")
    );
    lines("quota delete --user <default> --client-id batch")?;
    assert!(lines("quota list")?.is_empty());
    Ok(())
}

#[test]
fn init_writes_private_files_and_never_overwrites() -> Result<()> {
    let fixture = crate::fixture()?;
    let files = Directory::init(fixture.path().join("new/security"), &["--hosts", "a.example+10.0.0.1,::2"])?;
    for file in cairn_tests::tree::files(&files.0)? {
        assert_eq!(fs::metadata(files.0.join(file))?.permissions().mode() & 0o077, 0);
    }
    ensure!(
        files.read("clients/java.properties")?.starts_with("bootstrap.servers=a.example:9092,[::2]:9092\n")
    );
    let password = files.admin_password()?;
    assert!(Directory::init(files.0.clone(), &["--hosts", "a"]).is_err());
    assert_eq!(files.admin_password()?, password);
    cairn("").run(["security", "init", "unused", "--hosts", "a:9092"])?.expect_code(2).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_warns_of_an_expiring_certificate_and_needs_a_login() -> Result<()> {
    let now = UNIX_EPOCH.elapsed()?.as_secs();
    let authority = Authority::new("own", 0..u32::MAX.into())?;
    let brief = authority.issue("cairn-broker", Purpose::Broker, 0..now + 10 * 86_400 + 3600)?;
    let secured = Secured::start_with(|command, files| {
        fs::write(files.0.join("broker-1/internal.pem"), &brief.certificate)?;
        fs::write(files.0.join("broker-1/internal.key"), &brief.key)?;
        // The broker may read the files between the two writes of the renewal.
        Ok(command.expecting_warning("previous certificates"))
    });
    let secured = secured.await?;
    let report = as_admin(&secured.files, secured.broker.grpc_address(), &["doctor", "--output", "json"])?
        .expect_code(1)?
        .json()?;
    assert_eq!(report["findings"][0]["summary"], "a certificate of broker 1 expires in 10 days", "{report}");
    let ca = secured.files.0.join("clients/ca.pem");
    let anonymous = cairn(secured.broker.grpc_address())
        .run(["doctor", "--ca-file", &ca.to_string_lossy()])?
        .expect_code(1)?;
    ensure!(anonymous.errors.contains("needs credentials"), "{anonymous:?}");

    let admin = cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", ca)
        .with_variable("CAIRN_USERNAME", "admin")
        .with_variable("CAIRN_PASSWORD", secured.files.admin_password()?);
    let renew = async {
        let renewed = authority.issue("cairn-broker", Purpose::Broker, 0..now + 365 * 86_400)?;
        fs::write(secured.files.0.join("broker-1/internal.pem"), &renewed.certificate)?;
        Ok(fs::write(secured.files.0.join("broker-1/internal.key"), &renewed.key)?)
    };
    Doctor::new(admin).resolve("certificate-expiring", renew).await
}

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn cluster_up_secure_serves_only_clients_that_log_in() -> Result<()> {
    let fixture = crate::fixture()?;
    for (name, program) in [("cairn", crate::programs::cairn()), ("cairn-broker", crate::programs::broker())]
    {
        std::os::unix::fs::symlink(program, fixture.path().join(name))?;
    }
    let _ports = crate::CLUSTER_UP_PORTS.lock();
    let mut up = cairn("")
        .command(["cluster", "up", "--secure", "--output", "json"])
        .env("PATH", fixture.path())
        .spawn()?;
    let mut check = || {
        let ready: Value = serde_json::from_str(
            &BufReader::new(up.stdout.as_mut().context("piped")?).lines().next().context("a line")??,
        )?;
        let files = Directory(ready["security_dir"].as_str().context("a directory")?.into());
        as_admin(&files, "", &["topic", "create", "hello"])?.expect_code(0)?;
        as_admin(&files, "", &["doctor"])?.expect_code(0)?;
        as_admin(&files, "", &["topic", "create", "copies"])?.expect_code(0)?;
        let deploy = ["function", "deploy", "copy", "--from", "hello", "--to", "copies", "--jq", "."];
        as_admin(&files, "", &deploy)?.expect_code(0)?;
        as_admin(&files, "", &["consume", "cairn-function-status-default", "-n", "1"])?.expect_code(0)?;
        cairn(ready["brokers"][0]["grpc_address"].as_str().context("an address")?)
            .run(["topic", "list"])?
            .expect_code(3)
            .map(drop)
    };
    let checked = check();
    rustix::process::kill_process(rustix::process::Pid::from_child(&up), rustix::process::Signal::TERM)?;
    let ended = finish(up, b"", TIMEOUT)?;
    checked.with_context(|| format!("{ended:?}"))
}
