//! Saved profiles of the command line. Every command runs with a temporary home directory.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput, finish},
    fixture::stop_cleanly,
};
use serde_json::{Value, json};
use std::{
    fs::{self, Permissions},
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _, symlink},
        net::UnixListener,
    },
    path::PathBuf,
    process::Command,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn file(&self) -> PathBuf {
        self.0.path().join(".config/cairn/profiles.toml")
    }

    fn command(&self, args: &str) -> Command {
        let mut command = CommandLine::new(crate::programs::cairn(), "").command(args.split(' '));
        command.env_clear().env("HOME", self.0.path()).current_dir(self.0.path());
        command
    }

    fn run(&self, args: &str, variables: &[(&str, &str)], code: i32) -> Result<CommandOutput> {
        let child = self.command(args).envs(variables.iter().copied()).spawn()?;
        finish(child, b"", TIMEOUT)?.expect_code(code).context(args.to_owned())
    }

    fn json(&self, args: &str) -> Result<Vec<Value>> {
        self.run(&format!("--output json {args}"), &[], 0)?.json_lines()
    }
}

#[test]
fn flags_override_the_environment_which_overrides_the_profile() -> Result<()> {
    let home = Home::new()?;
    let first = crate::fixture()?;
    let second = crate::fixture()?;
    let brokers = [first.small_broker().start()?, second.small_broker().start()?];
    let [a, b] = [0, 1].map(|index| brokers[index].grpc_address().to_string());
    for (name, address) in [("a", &a), ("b", &b)] {
        home.json(&format!("profile set {name} --broker {address}"))?;
        home.json(&format!("topic create {name} --profile {name}"))?;
    }
    home.json("profile use a")?;
    // Each cluster's only topic has the name of its profile.
    let cluster = |flags: &str, variables: &[(&str, &str)]| -> Result<Value> {
        Ok(home.run(&format!("{flags}--output json topic list"), variables, 0)?.json()?["topic"].take())
    };
    ensure!(cluster("", &[])? == "a");
    ensure!(cluster("", &[("CAIRN_PROFILE", "b")])? == "b");
    ensure!(cluster("--profile a ", &[("CAIRN_PROFILE", "b")])? == "a");
    ensure!(cluster("--profile a ", &[("CAIRN_BROKER", &b)])? == "b");
    ensure!(cluster(&format!("--broker {a} --profile b "), &[("CAIRN_BROKER", &b)])? == "a");
    ensure!(home.json(&format!("topic list --broker {b}"))?[0]["topic"] == "b");
    let note = home.run("topic list", &[("CAIRN_BROKER", &b)], 0)?.errors;
    ensure!(note.contains("CAIRN_BROKER overrides the brokers of profile 'a'"), "{note}");
    let unknown = home.run("topic list --profile c", &[("CAIRN_BROKER", &a)], 2)?.errors;
    ensure!(unknown.contains("profile 'c' does not exist"), "{unknown}");

    // A corrupt file stops commands that connect, because its current profile is unknown, and is never overwritten.
    let corrupt = "[profiles.a]\nborker = 'x'\n";
    fs::write(home.file(), corrupt)?;
    for args in ["topic list", "profile set a --request-timeout 1s"] {
        let errors = home.run(args, &[("CAIRN_BROKER", &a)], 2)?.errors;
        ensure!(errors.contains("profiles.toml: line 2: unknown field `borker`"), "{errors}");
    }
    ensure!(fs::read_to_string(home.file())? == corrupt);
    home.run("completions bash", &[], 0)?;
    ensure!(cluster("--profile= ", &[("CAIRN_BROKER", &a)])? == "a");
    ensure!(cluster("", &[("CAIRN_BROKER", &a), ("HOME", &home.file().to_string_lossy())])? == "a");
    brokers.into_iter().try_for_each(stop_cleanly)
}

#[test]
fn profile_lifecycle_from_set_to_delete() -> Result<()> {
    let home = Home::new()?;
    ensure!(home.run("profile list", &[], 0)?.text()?.contains("no profiles yet"));
    home.run("profile set prod", &[("CAIRN_BROKER", "localhost:1")], 2)?;
    home.run("profile set a/b --broker localhost", &[], 2)?;
    home.json("profile set prod -b localhost,9096 --connect-timeout 1m --silence-timeout 4s")?;
    let args = "profile set prod --request-timeout 1500ms --unset silence-timeout";
    home.run(args, &[("CAIRN_BROKER", "localhost:1")], 0)?;
    let mut expected = json!({
        "profile": "prod",
        "current": false,
        "brokers": ["localhost:9095", "127.0.0.1:9096"],
        "connect_timeout_ms": 60_000,
        "silence_timeout_ms": null,
        "request_timeout_ms": 1500,
        "tls": false,
        "ca_file": null,
        "cert_file": null,
        "key_file": null,
        "username": null,
        "password_file": null,
        "token_file": null,
    });
    ensure!(home.json("profile list")? == [expected.clone()], "{:?}", home.json("profile list"));
    home.run("profile describe", &[], 2)?;
    ensure!(home.run("profile use prdo", &[], 4)?.errors.contains("did you mean 'prod'?"));
    home.json("profile use prod")?;
    expected["current"] = true.into();
    ensure!(home.json("profile describe")? == [expected]);
    home.json("profile use --none")?;
    ensure!(home.json("profile describe prod")?[0]["current"] == false);
    home.json("profile use prod")?;
    home.json("profile delete prod")?;
    ensure!(!fs::read_to_string(home.file())?.contains("prod"), "the deleted profile must not stay current");
    home.run("profile delete prod", &[], 4).map(drop)
}

#[test]
fn file_is_private_and_replaced_atomically() -> Result<()> {
    let home = Home::new()?;
    let directory = home.0.path().join(".config/cairn");
    let spawn = |number| home.command(&format!("profile set p{number} --broker localhost")).spawn();
    for child in (0..8).map(spawn).collect::<Result<Vec<_>, _>>()? {
        finish(child, b"", TIMEOUT)?.expect_code(0)?;
    }
    ensure!(home.json("profile list")?.len() == 8, "concurrent updates must not be lost");
    ensure!(fs::metadata(&directory)?.mode() & 0o777 == 0o700);

    fs::set_permissions(home.file(), Permissions::from_mode(0o644))?;
    let old = fs::File::open(home.file())?;
    let link = home.0.path().join("link");
    symlink(home.file(), &link)?;
    home.run("profile use p1", &[("CAIRN_PROFILES_FILE", "link")], 0)?;
    ensure!(link.is_symlink() && home.json("profile describe")?[0]["profile"] == "p1");
    ensure!(!std::io::read_to_string(old)?.contains("current"), "a reader must keep the old contents");
    ensure!(fs::metadata(home.file())?.mode() & 0o777 == 0o600);
    ensure!(fs::read_dir(&directory)?.count() == 1, "no temporary file may remain");

    let _socket = UnixListener::bind(home.0.path().join("socket"))?;
    let errors = home.run("profile use --none", &[("CAIRN_PROFILES_FILE", "socket")], 1)?.errors;
    ensure!(errors.contains("not a regular file"), "{errors}");
    let other = home.0.path().join("other");
    home.run("profile set x --broker localhost", &[("XDG_CONFIG_HOME", &other.to_string_lossy())], 0)?;
    ensure!(other.join("cairn/profiles.toml").is_file());
    Ok(())
}
