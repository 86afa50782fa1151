//! Mirrors, sealers, functions and tables after a restore in which their state and their records are of different moments.

use super::{FLAGS, Tiered};
use crate::function_deploy::Background;
use anyhow::{Result, ensure};
use cairn_tests::{mirror::MirrorProcess, sealer::SealerProcess, waiting::eventually};
use tokio::task::block_in_place;

/// Defines shell functions: `freeze` stops the uploads of topics, `forget` deletes protected ones, `values` prints a topic on
/// one line, and `fails CODE TEXT COMMAND...` expects a failure.
pub(super) const FUNCTIONS: &str = r#"
freeze() { for topic; do cairn topic alter $topic -c remote.log.copy.disable=true >&2; done; }
forget() { for topic; do cairn topic alter $topic -c deletion.protection=false >&2; cairn topic delete $topic >&2; done; }
values() { cairn consume "$@" --from beginning --exit-at-end | paste -sd' '; }
fails() {
  code=$1 text=$2; shift 2
  "$@" >failure 2>&1 && status=0 || status=$?
  [ $status = $code ] && grep -q -e "$text" failure || { echo "$* exited with $status" >&2; cat failure >&2; exit 1; }
}
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn mirror_continues_at_the_end_of_a_restored_target_wherever_its_state_ends() -> Result<()> {
    let source = Tiered::start(1, FLAGS).await?;
    let mut lost = Tiered::start(1, FLAGS).await?;
    // Equal records in one batch have the same timestamp too, so only their count identifies one.
    let prelude = format!(
        r#"{FUNCTIONS}
        source={} all='ahead behind legacy missing purged'
        mirror() {{ cairn mirror $1 --name $1 --source $source --target $CAIRN_BROKER -c remote.storage.enable=true --groups "idle-$1" -e $2; }}
        write() {{ for topic in $all; do printf '%s\n' "$@" | cairn -b $source produce $topic >&2; done; }}
        copy() {{ for topic in $all; do mirror $topic >&2; done; }}
        "#,
        source.cluster.addresses()[0]
    );
    let run = |on: &Tiered, script: &str| on.script(source.fixture.path(), &format!("{prelude}{script}"));
    run(&lost, "cairn -b $source topic create $all -p 1; write a b b; copy")?;
    lost.wait_all_stored().await?;
    run(
        &lost,
        "freeze ahead legacy cairn-mirror-behind; write c d d d; values ahead -b $source --group idle-ahead
        copy; forget cairn-mirror-missing cairn-mirror-purged",
    )?;
    let id = lost.lose().await?;

    let new = lost.successor(&id).await?;
    // An earlier release writes entries without cluster ids, and does not correct its position.
    let legacy = r#"cairn consume cairn-mirror-legacy --from beginning -e | grep '^{"topic"' | tail -1 |
        sed -n 's|\(.*\),"clusters":{[^}]*}|topic/legacy@\1|p' | grep . >entry
        cairn produce cairn-mirror-legacy -K @ <entry"#;
    run(&new, legacy)?;
    let copies = run(
        &new,
        "all='ahead behind legacy missing'; write d e; copy; copy; for topic in $all; do values $topic; done",
    )?;
    assert_eq!(copies, "a b b c d d d d e\n".repeat(4));
    // The restore capped the group's offset, and the mirror has translated it again.
    assert_eq!(run(&new, "values ahead --group idle-ahead")?, "d e\n");
    let purged = "all=purged; cairn -b $source topic purge purged >&2; write e
        fails 1 accept-repeats mirror purged; mirror purged --accept-repeats >&2; values purged";
    assert_eq!(run(&new, purged)?, "a b b c d d d e\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn mirror_and_sealer_follow_a_restored_source_once_it_has_replaced_the_original() -> Result<()> {
    let target = Tiered::start(1, FLAGS).await?;
    let mut lost = Tiered::start(1, FLAGS).await?;
    let prelude = format!(
        r#"{FUNCTIONS}
        target={} all='cut cut-table table'
        mirror() {{ cairn mirror $all --source $CAIRN_BROKER --target $target -e; }}
        write() {{ for topic in $all; do printf '%s:%s\n' $(for value; do echo $value $value; done) | cairn produce $topic -K : >&2; done; }}
        seal() {{ cairn seal run $1 --key key --dir evidence --until-end; }}
        follow() {{ mirror >events 2>&1 || {{ cat events >&2; exit 1; }}; for topic in $all; do seal $topic >&2; done; }}
        verify() {{ cairn seal verify "$@" --dir evidence --public-key "$(cat public)"; }}
        "#,
        target.cluster.addresses()[0]
    );
    let run = |on: &Tiered, script: &str| on.script(target.fixture.path(), &format!("{prelude}{script}"));
    let setup = "cairn seal keygen example.com --key key >public
        cairn topic create cut -p 1 -c remote.storage.enable=true
        cairn topic create cut-table table -p 1 -c remote.storage.enable=true -c cleanup.policy=compact
        write a b";
    run(&lost, setup)?;
    lost.wait_all_stored().await?;
    run(
        &lost,
        "freeze cut cut-table; write c; follow; for topic in $all; do verify $topic --save saved; done",
    )?;
    let id = lost.lose().await?;

    // The new records take the lost offset, and pass the stored positions.
    let new = lost.successor(&id).await?;
    run(
        &new,
        "write d e; fails 1 'tier adopt' mirror; fails 1 'tier adopt' seal table; cairn tier adopt --force; follow",
    )?;
    assert_eq!(run(&new, "grep -c 'the source lost offsets 2 to 2' events")?, "2\n");
    let copies = run(&new, "follow; for topic in $all; do values $topic -b $target; done")?;
    assert_eq!(copies, "a b c d e\n".repeat(3));
    let audit = "verify table --since saved | grep '5 records verified'
        for topic in cut cut-table; do
          fails 7 'new tree' verify $topic --since saved
          verify $topic --since saved --accept-loss | grep '4 records verified'
        done";
    run(&new, audit).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn running_tools_notice_a_restored_cluster_at_the_same_address() -> Result<()> {
    let target = Tiered::start(1, FLAGS).await?;
    let mut source = Tiered::start(1, FLAGS).await?;
    let directory = target.fixture.path();
    let run = |on: &Tiered, script: &str| on.script(directory, &format!("{FUNCTIONS}{script}"));
    // The restore gives a compacted topic new epochs, which look like a truncation.
    let setup = "cairn seal keygen example.com --key seal.key >public
        cairn topic create table out -p 1 -c remote.storage.enable=true -c cleanup.policy=compact
        cairn function deploy copy --from table --to out --jq .
        printf '1:1\n2:2\n' | cairn produce table -K :";
    run(&source, setup)?;
    let cairn = source.cairn();
    let arguments = format!(
        "mirror table --source {} --target {}",
        source.cluster.addresses()[0],
        target.cluster.addresses()[0]
    );
    let mut mirror = MirrorProcess::spawn(cairn.command(arguments.split(' ')))?;
    let _worker = Background::start(&cairn, "function worker")?;
    let mut sealer = SealerProcess::start(&cairn, directory, "table --dir evidence")?;
    let verify = r#"cairn seal verify table --dir evidence --public-key "$(cat public)""#;
    let wait_for =
        async |on: &Tiered, script: &str| eventually(script, async || run(on, script).map(Some)).await;
    wait_for(&target, "values table | grep '1 2'").await?;
    wait_for(&source, &format!("values out | grep '1 2'; {verify} | grep '2 records verified'")).await?;

    let id = source.lose().await?;
    source.cluster.wipe(1)?;
    let command = source.cluster.command_of(1)?.argument("--restore-from").argument(id);
    source.cluster.set_command(1, command)?;
    block_in_place(|| source.cluster.start_all())?;
    wait_for(&source, "cairn function logs copy | grep 'continues after the restore'").await?;
    run(&source, "echo 3:3 | cairn produce table -K :")?;
    assert_eq!(mirror.exit_code(false).await?, Some(1));
    ensure!(mirror.output().contains("tier adopt"), "{}", mirror.output());
    sealer.wait_for("tier adopt").await?;

    run(&source, &format!("cairn tier adopt --force; cairn {arguments} --stop-on-loss -e"))?;
    assert_eq!(run(&target, "values table")?, "1 2 3\n");
    wait_for(&source, &format!("{verify} | grep '3 records verified'")).await?;
    assert_eq!(sealer.exit_code(true).await?, Some(0));
    ensure!(sealer.events("loss", &[]).is_empty(), "{}", sealer.output());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn function_without_its_definition_is_deployed_again_at_its_restored_offsets() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    let directory = lost.fixture.path().to_owned();
    let run = |on: &Tiered, script: &str| on.script(&directory, &format!("{FUNCTIONS}{script}"));
    let deploy = "cairn function deploy default --from in --to from-default --jq . 2>&1
        cairn function deploy explicit --from in --to from-explicit --jq . --start end 2>&1";
    run(&lost, "cairn topic create in from-default from-explicit -p 1 -c remote.storage.enable=true")?;
    run(&lost, deploy)?;
    run(&lost, "seq 3 | cairn produce in; forget cairn-functions-default")?;
    let id = lost.lose().await?;

    let new = lost.successor(&id).await?;
    let notes = run(&new, deploy)?;
    ensure!(notes.matches("continues at the offsets of group").count() == 2, "{notes}");
    let _worker = Background::start(&new.cairn(), "function worker")?;
    eventually("the waiting input is processed", async || {
        Ok((run(&new, "values from-default; values from-explicit")? == "1 2 3\n1 2 3\n").then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn function_processes_input_again_once_and_only_if_the_restore_has_lost_its_outputs() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    let directory = lost.fixture.path().to_owned();
    let run = |on: &Tiered, script: &str| on.script(&directory, &format!("{FUNCTIONS}{script}"));
    let expect = async |on: &Tiered, outputs: &str| {
        let poll = async || {
            let found = run(on, "values behind; values whole; values unsaved")?;
            ensure!(found == format!("{outputs}\n").repeat(3), "{found}");
            Ok(Some(()))
        };
        eventually(outputs, poll).await
    };
    let setup = "cairn topic create in behind whole purged recreated -p 1 -c remote.storage.enable=true; cairn topic create unsaved -p 1
        echo 0 | cairn produce in
        for name in behind whole unsaved purged recreated; do cairn function deploy $name --from in --to $name --jq . --start end; done
        seq 2 | cairn produce in";
    run(&lost, setup)?;
    let worker = Background::start(&lost.cairn(), "function worker")?;
    expect(&lost, "1 2").await?;
    drop(worker);
    lost.wait_all_stored().await?;
    // The next worker continues the first one's history.
    run(&lost, "freeze behind; seq 3 4 | cairn produce in")?;
    let worker = Background::start(&lost.cairn(), "function worker")?;
    expect(&lost, "1 2 3 4").await?;
    let both = "values purged | grep '1 2 3 4'; values recreated | grep '1 2 3 4'";
    eventually("all outputs", async || run(&lost, both).map(Some)).await?;
    drop(worker);
    // The restore has not lost the outputs that a user has deleted.
    let delete = "cairn topic purge purged; cairn topic delete recreated --yes
        cairn topic create recreated -p 1 -c remote.storage.enable=true";
    run(&lost, delete)?;
    let id = lost.lose().await?;

    let new = lost.successor(&id).await?;
    let worker = Background::start(&new.cairn(), "function worker")?;
    expect(&new, "1 2 3 4").await?;
    drop(worker);
    run(&new, "echo 5 | cairn produce in")?;
    let _worker = Background::start(&new.cairn(), "function worker")?;
    expect(&new, "1 2 3 4 5").await?;
    let only_new = "values purged | grep -x 5; values recreated | grep -x 5";
    eventually("only the new output", async || run(&new, only_new).map(Some)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn table_continues_at_the_restored_end_once_the_cluster_has_replaced_the_original() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    let lake = tempfile::tempdir()?;
    let run = |on: &Tiered, script: &str| on.script(lake.path(), &format!("{FUNCTIONS}{script}"));
    let wait_for = async |on: &Tiered, text: &str| {
        let script = format!("cairn table describe t | grep -e '{text}'");
        eventually(text, async || run(on, &script).map(Some)).await
    };
    let warehouse = format!("file://{}", lake.path().display());
    let worker = format!("function worker --warehouse {warehouse}");
    let setup = format!(
        "cairn topic create in -p 1 -c remote.storage.enable=true; seq 2 | cairn produce in
        cairn table create t --from in --to {warehouse}/t --format raw --commit-interval 100ms"
    );
    run(&lost, &setup)?;
    lost.wait_all_stored().await?;
    run(&lost, "freeze in; echo 3 | cairn produce in")?;
    let old = Background::start(&lost.cairn(), &worker)?;
    wait_for(&lost, "^rows  *3 in").await?;
    drop(old);
    let id = lost.lose().await?;

    // The new records take the lost offset, and pass the table's position.
    let new = lost.successor(&id).await?;
    run(&new, "seq 4 5 | cairn produce in")?;
    let _worker = Background::start(&new.cairn(), &worker)?;
    wait_for(&new, "tier adopt").await?;
    run(&new, "cairn tier adopt --force")?;
    wait_for(&new, "^rows  *5 in").await?;
    wait_for(&new, "the topic lost offsets 2 to 2").await?;
    wait_for(&new, "^lag  *0").await.map(drop)
}
