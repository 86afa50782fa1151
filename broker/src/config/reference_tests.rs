//! Generates `docs/configuration.md` from the table of keys, and checks that the committed page is up to date.

#![expect(clippy::disallowed_methods, reason = "a page of the repository is not broker data")]

use super::KEYS;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");

const INTRODUCTION: &str = "\
# Broker configuration

No key is required. Each key can be set in three ways, and the first one that applies wins:

| source | example |
|---|---|
| flag | `--data-dir /var/lib/cairn` |
| environment variable | `CAIRN_DATA_DIR=/var/lib/cairn` |
| TOML file named by `--config` | `data-dir = \"/var/lib/cairn\"` |

`cairn-broker --print-config` prints the value of every key. Changes take effect at the next startup. The unit of a number is the end of the
key's name. Topics have their own settings, under Kafka's names: `cairn topic describe TOPIC` shows them.

This page is generated from `broker/src/config/keys.rs`: `WRITE_CONFIGURATION_PAGE=1 cargo test -p cairn-broker --lib reference`.

| key | default | allowed | meaning |
|---|---|---|---|
";

#[test]
fn page_matches_the_table_of_keys() {
    let rows = KEYS.iter().map(|key| {
        let default = if key.default.is_empty() { "empty".to_owned() } else { format!("`{}`", key.default) };
        format!("| `{}` | {default} | {} | {} |\n", key.name, key.allowed(), key.help)
    });
    let generated: String = std::iter::once(INTRODUCTION.to_owned()).chain(rows).collect();
    if std::env::var_os("WRITE_CONFIGURATION_PAGE").is_some() {
        std::fs::write(PAGE, &generated).expect("the page is writable");
    }
    assert!(
        std::fs::read_to_string(PAGE).is_ok_and(|committed| committed == generated),
        "docs/configuration.md is out of date: run this test with WRITE_CONFIGURATION_PAGE=1 and commit the page"
    );
}
