//! The options of the link's calls, and the rules that select topics and groups. Does no I/O.
//!
//! The state never turns `--acls`, `--regex` or `--registry` on. Otherwise any writer of the state topic could make the link's user
//! change ACLs, copy further topics, or import schemas from an address of the writer's choice. The state only records that the link
//! had these options, so that an instance without them reports a problem. It does keep `--exclude`, which can only select less.

use cairn_link_state::{Activity, Definition, State};
use cairn_mirror::{is_local_group, is_local_topic};
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use regex_lite::Regex;
use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    time::Duration,
};

/// What a running link copies, and how. It also continues with every topic that it already has a copy of.
#[derive(Clone, Debug)]
pub struct Options {
    /// Topics to copy. They must exist when the link first copies them.
    pub topics: Vec<String>,
    /// Also copies the topics that match, including those that are created later.
    pub include: Option<Regex>,
    /// Whether the link has an `include`. `None` keeps the stored choice.
    pub uses_regex: Option<bool>,
    /// Removes topics from those that match `include`. `None` keeps the stored pattern.
    pub exclude: Option<Regex>,
    /// Whether the link imports a registry's schemas, so that `include` omits the registry's topic. `None` keeps the stored choice.
    pub imports_schemas: Option<bool>,
    /// Settings of the copies that replace the source's. An empty value omits the setting. The link adds them to its stored ones.
    pub settings: BTreeMap<String, String>,
    /// The stored settings to remove, so that the copies follow the source again.
    pub reset_settings: Vec<String>,
    /// The groups whose offsets are copied. `None` keeps the stored pattern.
    pub groups: Option<Regex>,
    /// Whether ACLs are copied. `None` copies none, and keeps the stored choice.
    pub copies_acls: Option<bool>,
    /// The topics whose copy is deleted at startup, if it is stopped, reverted or differs from its source.
    pub replace: Vec<String>,
    /// The most bytes to read per second.
    pub bytes_per_second_max: Option<NonZeroU32>,
    /// The most bytes of batches to hold. Each source broker can exceed it by one batch.
    pub buffer_bytes: usize,
    /// The time between checks of the source's topics, lag, groups and ACLs.
    pub refresh_interval: Duration,
}

/// What `verify` compares.
#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// If empty, all topics that follow their source.
    pub topics: Vec<String>,
    /// Whether to compare the verified offsets again.
    pub repeats: bool,
    /// Whether to only count the offsets.
    pub is_dry_run: bool,
}

/// What `promote` promotes, and how.
#[derive(Clone, Debug, Default)]
pub struct PromoteOptions {
    /// The topics. If empty, all of the link's topics.
    pub topics: Vec<String>,
    /// Whether to deny writes on the source.
    pub fences: bool,
    /// Whether the fence lets everyone read a Kafka topic that has no ACL.
    pub allows_reads: bool,
    /// The names of the groups and other state that may stay behind.
    pub skipped_groups: Option<Regex>,
    /// Whether the promotion may go ahead of the link's import of schemas.
    pub skips_schemas: bool,
    /// Whether a copy may lack records that are within the source's retention.
    pub accepts_data_loss: bool,
    /// How long to wait for the source's clients, or for a copy that makes no progress.
    pub timeout: Duration,
    /// Whether to change nothing.
    pub is_dry_run: bool,
}

/// What `revert` returns, and how.
#[derive(Clone, Debug, Default)]
pub struct RevertOptions {
    /// The topics. If empty, all of the link's topics.
    pub topics: Vec<String>,
    /// Whether a Cairn source's topic may be deleted, if the copy does not continue it.
    pub replaces: bool,
    /// Whether records may go to a Kafka topic that the copy does not continue.
    pub is_forced: bool,
    /// Whether a revert to Kafka may omit records and tombstones that the copy no longer has.
    pub accepts_data_loss: bool,
    /// The names of the groups and other state that may stay behind.
    pub skipped_groups: Option<Regex>,
    /// How long to wait for the target's clients.
    pub timeout: Duration,
    /// Whether to change nothing.
    pub is_dry_run: bool,
}

impl Options {
    /// Applies the options to the stored ones. Every instance of a link follows those, so an omitted option changes nothing.
    pub(crate) fn update(&self, definition: &mut Definition) {
        definition.settings.retain(|name, _| !self.reset_settings.contains(name));
        definition.settings.extend(self.settings.clone());
        if let Some(pattern) = &self.groups {
            definition.groups = Some(pattern.as_str().to_owned());
        }
        if let Some(pattern) = &self.exclude {
            definition.exclude = Some(pattern.as_str().to_owned());
        }
        definition.expects_regex = self.uses_regex.unwrap_or(definition.expects_regex);
        definition.expects_acls = self.copies_acls.unwrap_or(definition.expects_acls);
    }

    /// Whether the pattern of an earlier `--exclude` applies.
    pub(crate) fn needs_stored_exclude(&self) -> bool {
        self.include.is_some() && self.exclude.is_none()
    }

    /// Returns the options that an instance must repeat, and that this one has.
    pub(crate) fn repeated(&self) -> BTreeSet<String> {
        let choices = [
            ("--acls", self.copies_acls),
            ("--regex", self.uses_regex),
            ("--registry", self.imports_schemas),
        ];
        choices
            .into_iter()
            .filter(|(_, choice)| *choice == Some(true))
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    /// Returns an activity for each such option that this instance neither has nor turns off, with a problem if the link had it.
    pub(crate) fn omissions(&self, state: &State) -> Vec<(Activity, Option<&'static str>)> {
        let definition = state.definition();
        let mut omissions = Vec::new();
        if self.copies_acls.is_none() {
            let problem =
                "the link had --acls, and this instance copies no ACL; restart it with --acls or --no-acls";
            let is_expected = definition.is_some_and(|definition| definition.expects_acls);
            omissions.push((Activity::CopyAcls, is_expected.then_some(problem)));
        }
        if self.uses_regex.is_none() {
            let problem = "the link had --regex, and this instance copies no new topic; restart it with --regex or --no-regex";
            let is_expected = definition.is_some_and(|definition| definition.expects_regex);
            // Earlier releases cannot read a further activity.
            omissions.push((Activity::CheckTopic, is_expected.then_some(problem)));
        }
        if self.imports_schemas.is_none() {
            let problem = "the link had --registry, and this instance imports no schema; restart it with --registry or --no-registry";
            omissions.push((Activity::CopySchemas, state.schemas_imported().map(|_| problem)));
        }
        omissions
    }

    /// Returns whether the options select this source topic for a new link.
    pub(crate) fn selects(&self, name: &str, is_internal: bool) -> bool {
        self.selects_in(&State::default(), name, is_internal)
    }

    /// Returns whether the options select this source topic for a link with this state.
    pub(crate) fn selects_in(&self, state: &State, name: &str, is_internal: bool) -> bool {
        let imports_schemas = || self.imports_schemas.unwrap_or_else(|| state.schemas_imported().is_some());
        let matches =
            |pattern: &Option<Regex>| pattern.as_ref().is_some_and(|pattern| pattern.is_match(name));
        let is_named = self.topics.iter().any(|named| named == name);
        let is_matched = matches(&self.include) && !matches(&self.exclude) && !is_local_topic(name);
        match name {
            SCHEMAS_TOPIC => is_named || (is_matched && !imports_schemas()),
            _ => !is_internal && (is_named || is_matched),
        }
    }
}

/// Returns whether a link with this pattern copies the group's offsets.
pub(crate) fn selects_group(pattern: Option<&Regex>, group: &str) -> bool {
    !is_local_group(group) && pattern.is_some_and(|pattern| pattern.is_match(group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_link_state::{Change, Entry, LINK_SCOPE};

    #[test]
    fn pattern_selects_the_registrys_topic_but_no_other_internal_or_state_topic() {
        let options = Options {
            topics: vec!["named-tmp".into()],
            include: Regex::new("^.*$").ok(),
            exclude: Regex::new("^.*-tmp$").ok(),
            uses_regex: Some(true),
            imports_schemas: None,
            settings: BTreeMap::new(),
            groups: None,
            copies_acls: None,
            replace: Vec::new(),
            reset_settings: Vec::new(),
            bytes_per_second_max: None,
            buffer_bytes: 1,
            refresh_interval: Duration::ZERO,
        };
        assert!(options.selects("orders", false) && options.selects("named-tmp", false));
        assert!(options.selects("_schemas", true) && options.selects("_schemas", false));
        assert!(!options.selects("other-tmp", false) && !options.selects("__consumer_offsets", true));
        assert!(!options.selects("cairn-link-old", false) && !options.selects("cairn-canary", false));
        assert!(!Options { imports_schemas: Some(true), ..options.clone() }.selects("_schemas", false));
        let mut state = State::default();
        state.apply(Change::set(LINK_SCOPE, Entry::SchemasImported(0)));
        assert!(!options.selects_in(&state, "_schemas", false));
        assert!(Options { imports_schemas: Some(false), ..options }.selects_in(&state, "_schemas", false));
    }
}
