//! The full-disk guarantee on real btrfs, XFS and ext4, each in a loop-mounted image in a mount namespace of its own. These
//! tests need root and the `mkfs` programs; `.ci/extended file-systems` runs them.

use super::*;
use crate::fixture;
use cairn_tests::tree;

/// XFS needs at least 300 MiB.
const IMAGE_BYTES: u64 = 320 << 20;
const SNAPSHOT_WARNING: &str = "shares blocks with a snapshot";

fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Formats a new image and mounts it. The loop device is released when the namespace ends.
fn mount_image(fixture: &Fixture, kind: &str, options: &str) -> Result<SmallDisk> {
    let image = fixture.path().join("image");
    let mount = fixture.path().join("mount");
    fs::File::create(&image)?.set_len(IMAGE_BYTES)?;
    fs::create_dir(&mount)?;
    run(Command::new(format!("mkfs.{kind}")).arg("-q").arg(&image))?;
    let script = format!("mount -o {options} \"$0\" \"$1\" && echo mounted && exec sleep 3600");
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-c", &script]).args([&image, &mount]);
    let mut disk = SmallDisk { holder: command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?, mount };
    let output = disk.holder.stdout.as_mut().context("piped")?;
    std::io::Read::read_exact(output, &mut [0; 8])
        .context("mounting an image needs root and a loop device")?;
    Ok(disk)
}

/// A broker with default sizes on the image.
fn broker_on(disk: &SmallDisk, fixture: &Fixture) -> BrokerCommand {
    let id = disk.holder.id().to_string();
    let command = fixture.broker_on(disk.mount.join("data")).wrapped_in(["nsenter", "-m", "-t", &id, "--"]);
    ["full", "space"].iter().fold(command, |command, text| command.expecting_warning(text))
}

/// Other files that take all free space. Space that the file system frees only with a commit is taken too.
fn add_ballast(disk: &SmallDisk, ballast: &mut Vec<PathBuf>) -> Result<()> {
    for _ in 0..3 {
        let path = disk.host_path().join(format!("ballast-{}", ballast.len()));
        // Without space even for an empty file, there is nothing to take.
        if fill_disk(&path).is_ok() {
            ballast.push(path);
        }
        rustix::fs::syncfs(fs::File::open(disk.host_path())?)?;
    }
    Ok(())
}

async fn create_topic(broker: &BrokerProcess) -> Result<Writer> {
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).config("segment.bytes", "8388608")).await?;
    client.close().await;
    let mut writer = Writer::new(broker).await?;
    for _ in 0..3 {
        writer.wait_until_writable().await?;
    }
    Ok(writer)
}

/// Fills the disk twice: under a running broker, and then under one that is killed and restarted.
async fn check_full_disk(
    disk: &SmallDisk,
    command: &BrokerCommand,
    mut broker: BrokerProcess,
    mut writer: Writer,
) -> Result<()> {
    for restarts in [0, RESTARTS] {
        let mut ballast = Vec::new();
        add_ballast(disk, &mut ballast)?;
        writer.fill().await.with_context(|| broker.output())?;
        writer.check_records(0).await?;
        for start in 0..restarts {
            add_ballast(disk, &mut ballast)?;
            broker.kill()?;
            broker = command.start().with_context(|| format!("start {start} on the full disk"))?;
            writer.reconnect(&broker).await?;
            writer.check_records(0).await.with_context(|| broker.output())?;
            writer.fill().await.with_context(|| broker.output())?;
        }
        ballast.iter().try_for_each(fs::remove_file)?;
        rustix::fs::syncfs(fs::File::open(disk.host_path())?)?;
        writer.wait_until_writable().await.with_context(|| broker.output())?;
        writer.check_records(0).await?;
        ensure!(!broker.output().contains("fenced"), "{}", broker.output());
    }
    let status = broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT)?;
    ensure!(status.code() == Some(0), "ended with {status}");
    let report = tree::verify_directory(&disk.host_path().join("data"))?;
    ensure!(report.damage.is_empty(), "{report:?}");
    Ok(())
}

async fn check_new_directory(kind: &str, options: &str) -> Result<()> {
    let fixture = fixture()?;
    let disk = mount_image(&fixture, kind, options)?;
    let command = broker_on(&disk, &fixture);
    let broker = command.start()?;
    let writer = create_topic(&broker).await?;
    check_full_disk(&disk, &command, broker, writer).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn btrfs() -> Result<()> {
    check_new_directory("btrfs", "loop").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn btrfs_mounted_with_compression() -> Result<()> {
    check_new_directory("btrfs", "loop,compress=zstd").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn xfs() -> Result<()> {
    check_new_directory("xfs", "loop").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn ext4() -> Result<()> {
    check_new_directory("ext4", "loop").await
}

/// Every file and directory is copy-on-write, as in a directory that release 9c815cd created or an operator restored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn btrfs_directory_with_copy_on_write_files() -> Result<()> {
    let fixture = fixture()?;
    let disk = mount_image(&fixture, "btrfs", "loop")?;
    let original = fixture.broker().start()?;
    let mut writer = create_topic(&original).await?;
    original.kill()?;
    run(Command::new("cp")
        .args(["-r", "--sparse=never"])
        .arg(fixture.data())
        .arg(disk.host_path().join("data")))?;
    let command = broker_on(&disk, &fixture);
    let broker = command.start()?;
    writer.reconnect(&broker).await?;
    // In a copy-on-write segment this write would allocate ahead, and a later one would fail in that space.
    writer.wait_until_writable().await?;
    check_full_disk(&disk, &command, broker, writer).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn snapshot_or_reflink_copy_is_reported_at_startup() -> Result<()> {
    for kind in ["btrfs", "xfs"] {
        let fixture = fixture()?;
        let disk = mount_image(&fixture, kind, "loop")?;
        let command = broker_on(&disk, &fixture).expecting_warning(SNAPSHOT_WARNING);
        let broker = command.start()?;
        ensure!(!broker.output().contains(SNAPSHOT_WARNING), "{}", broker.output());
        broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT)?;
        let mut snapshot = Command::new("nsenter");
        snapshot.args(["-m", "-t", &disk.holder.id().to_string(), "--"]);
        match kind {
            "btrfs" => snapshot.args(["btrfs", "subvolume", "snapshot"]).arg(&disk.mount),
            _ => snapshot.args(["cp", "-r", "--reflink=always"]).arg(disk.mount.join("data")),
        };
        run(snapshot.arg(disk.mount.join("snapshot")))?;
        wait_until_logged(&command.start()?, SNAPSHOT_WARNING).await.context(kind)?;
    }
    Ok(())
}

async fn wait_until_logged(broker: &BrokerProcess, text: &str) -> Result<()> {
    let started = Instant::now();
    while !broker.output().contains(text) {
        ensure!(started.elapsed() < RESUME_TIMEOUT, "{text:?} is missing in:\n{}", broker.output());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
