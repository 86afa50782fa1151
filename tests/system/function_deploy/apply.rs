//! Functions in `cairn apply` and `cairn export`.

use super::{expect, json, run, write_module};
use anyhow::{Context as _, Result, ensure};

#[test]
fn functions_are_applied_exported_and_pruned_within_their_pools() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().argument("--offsets-topic-partitions=1").start()?;
    let cairn = &fixture.cairn(&broker);
    let path = fixture.path().join("cluster.toml");
    let apply = |file: &str, options: &str, code, message: &str| {
        std::fs::write(&path, file)?;
        expect(cairn, &format!("cairn apply -f {} {options}", path.display()), code, message)
    };
    let manual = include_str!("../../../docs/operate/apply.md");
    let example = manual
        .split("```")
        .find_map(|block| block.strip_prefix("toml\n[[functions]]"))
        .context("an example")?;
    let topics = "topics = [{name = 'orders'}, {name = 'big-orders'}]\n";
    let file = format!(
        "{topics}[[functions]]{example}\
         [[functions]]\nname = 'copy'\nfrom = 'orders'\nto = 'big-orders'\nwasm = 'copy.wasm'\n\
         [[functions]]\nname = 'big'\npool = 'team'\nfrom = 'orders'\nto = 'big-orders'\njq-file = 'id.jq'\n"
    );
    write_module(&fixture.path().join("copy.wasm"), 1)?;
    std::fs::write(fixture.path().join("id.jq"), "\u{feff}# the id\r\n.id\r\n")?;

    apply(&file, "--dry-run", 0, "+ function team:big\n")?;
    apply(&file.replace("tonumber", "nothing"), "", 1, "function big: ")?;
    apply(&file.replace(topics, ""), "", 1, "it needs topic orders")?;
    apply(&file.replace("wasm =", "jq = '.'\nwasm ="), "", 2, "exactly one of")?;
    ensure!(json(cairn, "topic list")?.is_empty());
    apply(&file, "", 0, "made 5 changes")?;
    apply(&file, "--prune", 0, "nothing to change\n")?;
    for export in ["cairn export", "cairn export --output json"] {
        expect(cairn, &format!("{export} | cairn apply -f - --prune"), 0, "nothing to change\n")?;
    }
    let exported = run(cairn, "cairn export")?;
    ensure!(!exported.contains("cairn-function") && exported.contains("wasm-sha256"), "{exported}");
    apply(&exported.replace("wasm-sha256", "fuel = 5000\nwasm-sha256"), "", 0, "fuel: (not set) -> 5000")?;
    apply(&exported.replace("\"copy\"", "\"other\""), "", 1, "set wasm to the module's file")?;
    apply(&file.replace(", {name = 'big-orders'}", ""), "--prune", 1, "it needs topic big-orders")?;

    // A file without the section prunes neither a function nor a pool's topic.
    apply(topics, "--prune --allow-data-loss copy-dead-letters,big-dead-letters", 0, "made 2 changes")?;
    apply("functions = []", "", 0, "kept 2 items")?;
    apply("functions = []", "--prune", 0, "- function big\n- function copy\n")?;
    ensure!(json(cairn, "function list")?.is_empty());
    ensure!(
        json(cairn, "function describe big --pool team")?[0]["definition"]["spec"]["code"]["jq"]["expression"]
            == "# the id\n.id"
    );
    Ok(())
}

#[test]
fn declared_dead_letter_topic_loses_only_its_default_retention() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().argument("--offsets-topic-partitions=1").start()?;
    let cairn = &fixture.cairn(&broker);
    let path = fixture.path().join("cluster.toml");
    let file = "topics = [{name = 'in'}, {name = 'out'}, {name = 'f-dead-letters'}, \
                {name = 'g-dead-letters', config = {'retention.ms' = 77777777}}]\n\
                functions = [{name = 'f', from = 'in', to = 'out', jq = '.'}, {name = 'g', from = 'in', to = 'out', jq = '.'}]";
    std::fs::write(&path, file)?;
    let apply = format!("cairn apply -f {} --prune", path.display());
    expect(cairn, &apply, 0, "made 6 changes")?;
    expect(cairn, &apply, 0, "nothing to change\n")?;
    for (topic, value) in [("f-dead-letters", "-1"), ("g-dead-letters", "77777777")] {
        let settings = run(cairn, &format!("cairn topic config {topic}"))?;
        let line = settings.lines().find(|line| line.starts_with("retention.ms")).context("no retention")?;
        ensure!(line.split_whitespace().any(|word| word == value), "{line}");
    }
    Ok(())
}
