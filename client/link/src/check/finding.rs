//! The kinds of finding, each with its severity and its advice, and the list of a check's findings.

use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// How much a finding matters. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The link or an application would fail.
    Blocker,
    /// The operator must decide or prepare something.
    Warning,
    /// Nothing needs to change.
    Note,
}

macro_rules! rules {
    ($($(#[$about:meta])* $name:ident, $severity:ident, $advice:literal;)*) => {
        /// A kind of finding. Its name in JSON is stable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Rule {
            $($(#[$about])* $name,)*
        }

        impl Rule {
            fn severity(self) -> Severity {
                match self {
                    $(Self::$name => Severity::$severity,)*
                }
            }

            fn advice(self) -> &'static str {
                match self {
                    $(Self::$name => $advice,)*
                }
            }
        }
    };
}

rules! {
    /// The target is unreachable, or rejects the check's requests.
    TargetUnchecked, Blocker,
        "only Cairn can check settings, names and free disk: name it with --broker or --profile, as a user who may describe \
         the cluster and create topics; `cairn cluster up` starts a local one";
    /// The source and the target are one cluster.
    SameCluster, Blocker, "check both addresses";
    /// A named topic does not exist, or none is selected.
    NoTopic, Blocker, "check the names, and that the link's user may describe the topics on the source";
    /// The link could not read a topic.
    Unreadable, Blocker,
        "the link needs a leader for each partition, and Read and DescribeConfigs on each topic of the source";
    /// The target has a topic with the same name.
    NameTaken, Blocker, "a copy must have its source's name: delete the topic on the target, or leave it out with --exclude";
    /// The target would not create a copy.
    TopicRejected, Blocker, "replace a setting with --config NAME=VALUE, or omit it with --config NAME=";
    /// A topic has, or is set to store, message format 0 or 1.
    OldFormat, Blocker,
        "Cairn stores only format 2: remove message.format.version on the source, and wait for retention or delete the old \
         records; or copy the topic with MirrorMaker, which changes its offsets";
    /// A topic accepts larger batches than Cairn does.
    BatchSize, Blocker,
        "if no batch is that large, pass --config max.message.bytes=58720256; otherwise the producers must split their records";
    /// The source accepts Kerberos.
    Kerberos, Blocker, "Cairn has no Kerberos: give those clients SCRAM passwords, client certificates or tokens";
    /// A group uses a protocol that Cairn lacks.
    GroupProtocol, Blocker, "restart the application with group.protocol=classic before it moves";
    /// The target would reject an ACL.
    AclRejected, Blocker, "the link cannot copy it: replace or delete it on the source";
    /// The source has ACLs, and the target stores none.
    AclsOff, Blocker, "every client could do everything on the target: turn its ACLs on with `cairn acl mode`";
    /// Cairn's registry would lose or not serve something.
    Schema, Blocker, "keep the old registry for these subjects, or delete them there";
    /// The copies do not fit.
    DiskTooSmall, Blocker,
        "add disks or brokers, copy fewer topics, or tier the copies with --config remote.storage.enable=true";
    /// Something other than a topic could not be read.
    Unchecked, Warning,
        "the report is incomplete; a full check needs running brokers, and Describe and DescribeConfigs on the cluster";
    /// The copies leave little room.
    DiskTight, Warning, "topics grow, and compaction and uploads need room: add disks, or copy fewer topics at a time";
    /// A topic has records in the source's tiered storage.
    Tiered, Warning,
        "the link copies those records too, so the copy may need far more disk; tier it with --config remote.storage.enable=true";
    /// A topic has no id.
    NoTopicId, Warning, "raise the source's inter.broker.protocol.version to 2.8, or recreate no topic while it is linked";
    /// A transaction has been open for long.
    OpenTransaction, Warning,
        "the link copies nothing after its first record until it ends; `kafka-transactions.sh find-hanging` shows whether it will";
    /// A group is a queue.
    Queue, Warning,
        "let its workers finish on the source, and reset the queue on the target to the end before the producers move";
    /// The source derives principals by rules of its own.
    PrincipalMapping, Warning,
        "on Cairn a certificate's principal is its whole subject, as in User:CN=shop,O=Example: add ACLs for those names";
    /// The source's brokers behave in a way that the link does not copy.
    BrokerSetting, Warning, "the link does not copy the settings of brokers";
    /// The target would reject a user or a quota.
    AccessRejected, Warning, "the file of users and quotas omits it";
    /// The source has a schema registry's topic, which the options do not select.
    SchemasNotCopied, Warning, "if your applications use that registry, add the topic _schemas to the link";
    /// The target already has a link's copy of a topic.
    AlreadyLinked, Note, "the disk need omits it; `cairn link status` shows whether it is a copy from this source";
    /// A topic's own setting is not copied.
    SettingOmitted, Note, "the copy uses the target's default; set another value with --config NAME=VALUE";
    /// The source has users or quotas.
    Access, Note, "write them to a file for `cairn apply` with --access-file FILE; each user needs its password again";
}

/// One problem, and everything that has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// Its kind.
    pub rule: Rule,
    /// What is wrong. It may contain text from the source.
    pub message: String,
    /// The topics, groups or other things that it concerns. May be empty.
    pub subjects: BTreeSet<String>,
    /// What to do.
    pub advice: &'static str,
}

/// A check's findings. Those with the same rule and message are merged. It serializes as a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings(BTreeMap<(Severity, Rule, String), Finding>);

impl Findings {
    /// Adds a finding without a subject.
    pub fn add(&mut self, rule: Rule, message: impl Into<String>) {
        self.entry(rule, message.into());
    }

    /// Adds a finding about `subject`.
    pub fn add_about(&mut self, rule: Rule, message: impl Into<String>, subject: impl Into<String>) {
        self.entry(rule, message.into()).subjects.insert(subject.into());
    }

    fn entry(&mut self, rule: Rule, message: String) -> &mut Finding {
        let severity = rule.severity();
        let key = (severity, rule, message.clone());
        let finding = Finding { severity, rule, message, subjects: BTreeSet::new(), advice: rule.advice() };
        self.0.entry(key).or_insert(finding)
    }

    /// Returns the findings, the worst first.
    pub fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.0.values()
    }

    /// Returns the number of findings with this severity.
    pub fn count(&self, severity: Severity) -> u64 {
        self.iter().filter(|finding| finding.severity == severity).count() as u64
    }
}

impl Serialize for Findings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}
