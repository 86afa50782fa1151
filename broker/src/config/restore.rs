//! Parses the cluster ids in the `restore-*` keys.

use super::Config;
use cairn_base::ids::ClusterId;
use std::collections::BTreeSet;

fn parse(key: &str, text: &str) -> Result<ClusterId, String> {
    let invalid = |_| {
        format!(
            "{key} has {text:?}, which is not a cluster id; each folder at the top of the store is named after one"
        )
    };
    text.parse().map(ClusterId).map_err(invalid)
}

impl Config {
    /// The cluster to restore at startup, if any.
    pub(crate) fn restore_source(&self) -> Result<Option<ClusterId>, String> {
        let text = self.restore_from.trim();
        (!text.is_empty()).then(|| parse("restore-from", text)).transpose()
    }

    /// The other clusters in the store whose backups do not matter.
    pub(crate) fn ignored_clusters(&self) -> Result<BTreeSet<ClusterId>, String> {
        let ids = self.restore_ignore_clusters.split(',').map(str::trim).filter(|id| !id.is_empty());
        ids.map(|id| parse("restore-ignore-clusters", id)).collect()
    }

    pub(super) fn check_restore(&self) -> Result<(), String> {
        self.ignored_clusters()?;
        match self.restore_source()? {
            Some(_) if self.remote_store.is_empty() => {
                Err("restore-from needs remote-store: set it to the lost cluster's store".into())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_needs_a_store_and_well_formed_ids() {
        let id = "3f2b8c1e-0000-4000-8000-000000000001";
        let check = |from: &str, store: &str, ignored: &str| {
            let config = Config {
                restore_from: from.into(),
                remote_store: store.into(),
                restore_ignore_clusters: ignored.into(),
                ..Config::default()
            };
            config.check_restore().is_ok()
        };
        assert!(check("", "", "") && check(id, "file:///store", &format!("{id}, {id}")));
        assert!(!check(id, "", "") && !check("latest", "file:///store", "") && !check("", "", "x"));
    }
}
