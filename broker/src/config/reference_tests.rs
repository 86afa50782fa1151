//! Generates `docs/reference/configuration.md` from the table of keys, and checks that the committed page is up to date.

#![expect(clippy::disallowed_methods, reason = "a page of the repository is not broker data")]

use super::{Key, sections};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");

const INTRODUCTION: &str = "\
# Broker configuration

No key is required. Each key can be set in three ways, and the first one that applies wins:

| source | example |
|---|---|
| flag | `--data-dir /var/lib/cairn` |
| environment variable | `CAIRN_DATA_DIR=/var/lib/cairn` |
| TOML file or pipe named by `--config` | `data-dir = \"/var/lib/cairn\"` |

`cairn-broker --print-config` prints the value of every key. Changes take effect at the next startup. `--help` lists the common keys and
`--help-all` all of them. Topics have their own settings, under Kafka's names: `cairn topic describe TOPIC --all` shows them.

Some defaults [follow the machine](../operate/sizing.md#memory). This page shows them for two cores and 1 GiB.

An unknown key is an error. An unknown `CAIRN_` variable causes only a warning, unless it looks like a misspelled key.
[Development mode](../start/local-and-ci.md#development-mode) and [Kafka's variables](../start/local-and-ci.md#kafkas-variables) rank below all three sources.

This page is generated from `broker/src/config/keys.rs`: `WRITE_CONFIGURATION_PAGE=1 cargo test -p cairn-broker --lib reference`.

## Values

All three sources accept the same forms. In TOML, quote everything except plain numbers, `true` and `false`.

| kind | examples | notes |
|---|---|---|
| size | `4096`, `1GB`, `512MiB` | A plain number is bytes. `GB` is decimal and `GiB` binary; `G` is ambiguous and rejected. A rate may end in `/s`. |
| duration | `250`, `30s`, `1h30m`, `7d` | A plain number is milliseconds. Months and years are rejected. |
| boolean | `true`, `yes`, `on`, `1`; `false`, `no`, `off`, `0` | Any letter case, as for `text`, `json` and other fixed words. A flag without a value means `true`. |
| listener | `10.0.0.1:9092`, `10.0.0.1`, `9092`, `:9092`, `PLAINTEXT://host:9092`, `off` | A missing port is the default one. `9092` listens on loopback. `:9092` and `[::]:9092` listen on every interface, with IPv4 and, if the machine has it, IPv6. `0.0.0.0:9092` is IPv4 only. Schemes that ask for TLS or SASL are rejected: use `listeners`, which [security.md](../operate/security.md#listeners) describes. |
| advertised address | `broker-1:9092`, `broker-1`, `19092` | A missing host or port is the listener's. `0.0.0.0` and `[::]` are rejected. |
| voters | `1@a:9096,2@b,3@c` | A missing port is 9096. TOML also takes an array of strings. |
| store | `s3://logs/main?region=eu-west-1`, `file:///mnt/cairn` | See [object stores](object-stores.md). |
| log filter | `warn`, `warning`, `info,cairn_storage=debug` | `cairn_broker` covers all of the broker's crates. The broker prints a fatal error at every level, even `off`. |

## Data directory

The broker creates the data directory and its missing parents. It expands a leading `~/`, unless the working directory has an entry named `~`.
A new data directory must be empty, except for the audit log, hidden entries such as `.snapshot` and those that file systems and file servers add, such as
`lost+found`. The broker needs full access to the directory, but only search permission on its parents.
";

fn row(key: &Key) -> String {
    let default =
        if key.default.is_empty() { "empty".to_owned() } else { format!("`{}`", key.readable_default()) };
    format!("| `{}` | {default} | {} | {} |\n", key.name, key.allowed(), key.help)
}

#[test]
fn page_matches_the_table_of_keys() {
    let tables = sections().map(|(section, keys)| {
        let rows: String = keys.iter().map(row).collect();
        format!("\n## {}\n\n| key | default | allowed | meaning |\n|---|---|---|---|\n{rows}", section.title)
    });
    let generated: String = std::iter::once(INTRODUCTION.to_owned()).chain(tables).collect();
    if std::env::var_os("WRITE_CONFIGURATION_PAGE").is_some() {
        std::fs::write(PAGE, &generated).expect("the page is writable");
    }
    assert!(
        std::fs::read_to_string(PAGE).is_ok_and(|committed| committed == generated),
        "docs/reference/configuration.md is out of date: run this test with WRITE_CONFIGURATION_PAGE=1 and commit the page"
    );
}
