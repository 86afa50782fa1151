//! Measures what each client adds to a clean build: an empty library depends on it, with the crates already downloaded.
//!
//! `cairn-client` comes from a commit of this repository, so uncommitted changes do not count. Other crates have the versions in
//! the repository's lock file where possible.

use anyhow::{Context as _, Result, ensure};
use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command, Stdio},
};
use tempfile::TempDir;

/// Prints a table with the client at `older_commit` and at `HEAD`, and rdkafka with its default features.
pub(crate) fn compare(older_commit: &str, profile: &str) -> Result<()> {
    let git = |arguments: &[&str]| run(Path::new(env!("CARGO_MANIFEST_DIR")), "git", arguments);
    let root = git(&["rev-parse", "--show-toplevel"])?;
    let client = |commit: &str, has_defaults: bool| -> Result<String> {
        let hash = git(&["rev-parse", "--verify", &format!("{commit}^{{commit}}")])?;
        Ok(format!(
            r#"cairn-client = {{ git = "file://{root}", rev = "{hash}", default-features = {has_defaults} }}"#
        ))
    };
    let subjects = [
        (format!("cairn-client at {older_commit}"), client(older_commit, true)?),
        ("cairn-client".to_owned(), client("HEAD", true)?),
        ("cairn-client without zstd".to_owned(), client("HEAD", false)?),
        ("rdkafka 0.40".to_owned(), r#"rdkafka = "=0.40.0""#.to_owned()),
    ];
    let lock_file = git(&["show", "HEAD:Cargo.lock"])?;
    println!("| clean build, profile {profile} | crates | CPU-seconds |\n|---|---|---|");
    for (name, dependency) in subjects {
        let project = create_project(&dependency, &lock_file)?;
        let crates = count_crates(project.path())?;
        let before = children_cpu_seconds()?;
        run(project.path(), "cargo", &["build", "--quiet", "--frozen", "--profile", profile])?;
        println!("| {name} | {crates} | {:.0} |", children_cpu_seconds()? - before);
    }
    Ok(())
}

fn create_project(dependency: &str, lock_file: &str) -> Result<TempDir> {
    let project = TempDir::new()?;
    let package = "[workspace]\n[package]\nname = \"empty\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"";
    fs::write(project.path().join("Cargo.toml"), format!("{package}\n[dependencies]\n{dependency}\n"))?;
    fs::write(project.path().join("Cargo.lock"), lock_file)?;
    fs::write(project.path().join("lib.rs"), "")?;
    Ok(project)
}

/// Counts each version of each dependency once, including build dependencies. This also downloads them.
fn count_crates(project: &Path) -> Result<usize> {
    let tree = run(project, "cargo", &["tree", "--quiet", "--edges", "normal,build", "--prefix", "none"])?;
    let crates: BTreeSet<_> = tree.lines().skip(1).map(|line| line.trim_end_matches(" (*)")).collect();
    Ok(crates.len())
}

/// Runs a program and returns its output. Cargo builds in `directory`, without a compiler cache.
fn run(directory: &Path, program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(directory)
        .envs([("CARGO_TARGET_DIR", "target"), ("CARGO_BUILD_BUILD_DIR", "target"), ("RUSTC_WRAPPER", "")])
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} {} failed", arguments.join(" "));
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Returns the user and system time of all finished descendants: `cutime` and `cstime` in proc_pid_stat(5).
fn children_cpu_seconds() -> Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, from_state) = stat.rsplit_once(") ").context("/proc/self/stat is malformed")?;
    let ticks = from_state.split(' ').skip(13).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}
