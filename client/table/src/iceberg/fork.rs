//! Recognizes the commits of a second catalog in which a table is registered. Does no I/O.
//!
//! Both catalogs write `NUMBER-UUID.metadata.json` to one directory, and then point to it in their own databases. A commit that
//! loses a race or crashes between those steps can leave the same files as a fork's first commit, and no file names its catalog.
//! Only a file that another one names as its predecessor was committed, so a fork shows at its second commit.
//!
//! To treat each unknown file as a fork would stop the expiry of healthy tables, and keep their deleted rows on disk.

use std::collections::{BTreeMap, HashSet};

use super::metadata::Metadata;

/// Bounds the metadata files that one audit reads.
const SUSPECTS_MAX: usize = 4;

/// Returns the metadata files among `names` that may follow a commit of another catalog, the likeliest first. `log` has the
/// table's earlier metadata files, the oldest first. `keeps_old_versions` says that the table does not delete those before the log.
pub(super) fn suspects<'a>(
    names: impl IntoIterator<Item = &'a String>,
    log: &[String],
    keeps_old_versions: bool,
) -> Vec<String> {
    let mut unknown = BTreeMap::<u64, Vec<&String>>::new();
    for name in names {
        if let Some(version) = version_of(name).filter(|_| !log.contains(name)) {
            unknown.entry(version).or_default().push(name);
        }
    }
    // A catalog may keep the versions before the log. They reach it without a gap, and only a second file of a version is odd.
    let oldest = log.first().and_then(|name| version_of(name)).unwrap_or(0);
    let mut maybe_own = HashSet::new();
    // Version 0 is also the first that a catalog commits after one of the form `vNUMBER`.
    for version in (1..oldest).rev() {
        let Some(files) = unknown.get(&version) else { break };
        if files.len() == 1 {
            maybe_own.insert(version);
        }
    }
    let mut likely = Vec::<&String>::new();
    // A catalog can also keep versions that the table tells it to delete. They must not displace an older fork.
    let mut unlikely = Vec::<&String>::new();
    for (version, files) in unknown.iter().rev() {
        let Some(previous) = version.checked_sub(1).filter(|last| unknown.contains_key(last)) else {
            continue;
        };
        if !maybe_own.contains(version) && !maybe_own.contains(&previous) {
            likely.extend(files);
        } else if !keeps_old_versions {
            unlikely.extend(files);
        }
    }
    likely.into_iter().chain(unlikely).take(SUSPECTS_MAX).cloned().collect()
}

/// Whether `committed` is a version of the same table with a snapshot that `own` can never have had.
pub(super) fn diverges(own: &Metadata, committed: &Metadata) -> bool {
    committed.table_uuid == own.table_uuid
        && committed.current_snapshot().is_some_and(|snapshot| {
            !own.has_snapshot(snapshot.snapshot_id)
                && (snapshot.sequence_number > own.last_sequence_number || own.has_overtaken(snapshot))
        })
}

/// Also accepts `vNUMBER.metadata.json`, which an engine writes without a catalog.
fn version_of(name: &str) -> Option<u64> {
    let file = name.rsplit('/').next().filter(|file| file.contains(".metadata.json"))?;
    file.trim_start_matches('v').split(['-', '.']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_unknown_versions_are_suspects() {
        let name = |version: u64, writer: &str| format!("t/metadata/{version:05}-{writer}.metadata.json");
        let log: Vec<_> = (900..1000).map(|version| name(version, "own")).collect();
        let mut names: HashSet<_> = (0..=1000).map(|version| name(version, "own")).collect();
        names.extend([name(20, "lost"), name(950, "lost")]);
        assert!(suspects(&names, &log, true).is_empty());
        names.extend([name(12, "other"), name(13, "other")]);
        assert_eq!(
            HashSet::<String>::from_iter(suspects(&names, &log, true)),
            HashSet::from([name(13, "other"), name(13, "own")])
        );
        assert!(suspects(&names, &log, false).contains(&name(13, "other")));
        names.retain(|name| !name.contains("own") || log.contains(name));
        assert_eq!(suspects(&names, &log, true), [name(13, "other")]);
        names.extend((14..99).map(|version| name(version, "other")));
        assert_eq!(suspects(&names, &log, true), [98, 97, 96, 95].map(|version| name(version, "other")));
        let names = HashSet::from([name(0, "other"), name(1, "other")]);
        assert_eq!(suspects(&names, &["t/metadata/v1.metadata.json".to_owned()], true), [name(1, "other")]);
        let names = [name(898, "other"), name(899, "other")];
        assert!(suspects(&names, &log, true).is_empty());
        assert_eq!(suspects(&names, &log, false), [name(899, "other")]);
    }
}
