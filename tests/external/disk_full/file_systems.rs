//! The full-disk guarantee on real btrfs, XFS and ext4, each in a loop-mounted image in a mount namespace of its own. These
//! tests need root and the `mkfs` programs; `.ci/extended file-systems` runs them.

use super::*;
use cairn_tests::tree;

/// XFS needs at least 300 MiB.
const IMAGE_BYTES: u64 = 320 << 20;
const SNAPSHOT_WARNING: &str = "shares blocks with a snapshot";

fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn scene() -> Result<Scene> {
    Scene::new(env!("CARGO_BIN_EXE_test-cairn-broker"), env!("CARGO_BIN_EXE_test-cairn"))
}

/// Formats a new image and mounts it. The loop device is released when the namespace ends.
fn mount_image(scene: &Scene, kind: &str, options: &str) -> Result<SmallDisk> {
    let (image, mount) = (scene.path().join("image"), scene.path().join("mount"));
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
fn broker_on(disk: &SmallDisk, scene: &Scene) -> BrokerCommand {
    let id = disk.holder.id().to_string();
    let command = scene.broker_on(disk.mount.join("data")).wrapped_in(["nsenter", "-m", "-t", &id, "--"]);
    ["full", "space"].iter().fold(command, |command, text| command.expecting_complaint(text))
}

/// Other files that take all free space. Space that the file system frees only with a commit is taken too.
fn add_ballast(disk: &SmallDisk, ballast: &mut Vec<PathBuf>) -> Result<()> {
    for _ in 0..3 {
        let path = disk.seen_from_outside().join(format!("ballast-{}", ballast.len()));
        // Without space even for an empty file, there is nothing to take.
        if fill_up(&path).is_ok() {
            ballast.push(path);
        }
        rustix::fs::syncfs(fs::File::open(disk.seen_from_outside())?)?;
    }
    Ok(())
}

async fn create_topic(broker: &BrokerProcess) -> Result<Writer> {
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).config("segment.bytes", "8388608")).await?;
    client.close().await;
    let mut writer = Writer::new(broker).await?;
    for _ in 0..3 {
        writer.resumes().await?;
    }
    Ok(writer)
}

/// Fills the disk twice: under a running broker, and then under one that is killed and restarted.
async fn survives_full_disk(
    disk: &SmallDisk,
    command: &BrokerCommand,
    mut broker: BrokerProcess,
    mut writer: Writer,
) -> Result<()> {
    for restarts in [0, STARTS_IN_A_ROW] {
        let mut ballast = Vec::new();
        add_ballast(disk, &mut ballast)?;
        writer.fill().await.with_context(|| broker.said())?;
        writer.reads_back(0).await?;
        for start in 0..restarts {
            add_ballast(disk, &mut ballast)?;
            broker.kill()?;
            broker = command.start().with_context(|| format!("start {start} on the full disk"))?;
            writer.reconnect(&broker).await?;
            writer.reads_back(0).await.with_context(|| broker.said())?;
            writer.fill().await.with_context(|| broker.said())?;
        }
        ballast.iter().try_for_each(fs::remove_file)?;
        rustix::fs::syncfs(fs::File::open(disk.seen_from_outside())?)?;
        writer.resumes().await.with_context(|| broker.said())?;
        writer.reads_back(0).await?;
        ensure!(!broker.said().contains("fenced"), "{}", broker.said());
    }
    let status = broker.stop(Signal::TERM, ENDS_WITHIN)?;
    ensure!(status.code() == Some(0), "ended with {status}");
    let report = tree::verified(&disk.seen_from_outside().join("data"))?;
    ensure!(report.damage.is_empty(), "{report:?}");
    Ok(())
}

async fn new_directory_survives_full_disk(kind: &str, options: &str) -> Result<()> {
    let scene = scene()?;
    let disk = mount_image(&scene, kind, options)?;
    let command = broker_on(&disk, &scene);
    let broker = command.start()?;
    let writer = create_topic(&broker).await?;
    survives_full_disk(&disk, &command, broker, writer).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn btrfs() -> Result<()> {
    new_directory_survives_full_disk("btrfs", "loop").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn btrfs_mounted_with_compression() -> Result<()> {
    new_directory_survives_full_disk("btrfs", "loop,compress=zstd").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn xfs() -> Result<()> {
    new_directory_survives_full_disk("xfs", "loop").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn ext4() -> Result<()> {
    new_directory_survives_full_disk("ext4", "loop").await
}

/// Every file and directory is copy-on-write, as in a directory that release 9c815cd created or an operator restored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn btrfs_directory_with_copy_on_write_files() -> Result<()> {
    let scene = scene()?;
    let disk = mount_image(&scene, "btrfs", "loop")?;
    let elsewhere = scene.broker().start()?;
    let mut writer = create_topic(&elsewhere).await?;
    elsewhere.kill()?;
    run(Command::new("cp")
        .args(["-r", "--sparse=never"])
        .arg(scene.data())
        .arg(disk.seen_from_outside().join("data")))?;
    let command = broker_on(&disk, &scene);
    let broker = command.start()?;
    writer.reconnect(&broker).await?;
    // In a copy-on-write segment this write would allocate ahead, and a later one would fail in that space.
    writer.resumes().await?;
    survives_full_disk(&disk, &command, broker, writer).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: .ci/extended file-systems"]
async fn snapshot_or_reflink_copy_is_reported_at_startup() -> Result<()> {
    for kind in ["btrfs", "xfs"] {
        let scene = scene()?;
        let disk = mount_image(&scene, kind, "loop")?;
        let command = broker_on(&disk, &scene).expecting_complaint(SNAPSHOT_WARNING);
        let broker = command.start()?;
        ensure!(!broker.said().contains(SNAPSHOT_WARNING), "{}", broker.said());
        broker.stop(Signal::TERM, ENDS_WITHIN)?;
        let mut share = Command::new("nsenter");
        share.args(["-m", "-t", &disk.holder.id().to_string(), "--"]);
        match kind {
            "btrfs" => share.args(["btrfs", "subvolume", "snapshot"]).arg(&disk.mount),
            _ => share.args(["cp", "-r", "--reflink=always"]).arg(disk.mount.join("data")),
        };
        run(share.arg(disk.mount.join("snapshot")))?;
        is_logged(&command.start()?, SNAPSHOT_WARNING).await.context(kind)?;
    }
    Ok(())
}

async fn is_logged(broker: &BrokerProcess, text: &str) -> Result<()> {
    let began = Instant::now();
    while !broker.said().contains(text) {
        ensure!(began.elapsed() < RESUMES_WITHIN, "{text:?} is missing in:\n{}", broker.said());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
