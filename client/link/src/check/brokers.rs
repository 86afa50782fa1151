//! The rules for the settings of Kafka's brokers. Does no I/O.
//!
//! Kafka hides the value of a setting that it does not define itself, such as `super.users`, and of most settings of a single
//! listener. For those, the rules see only that the operator has set them.

use super::finding::{Findings, Rule};
use cairn_kafka_client::{ConfigSource, Configs};

/// Kafka's own classes, whose behavior Cairn shares.
const STANDARD_CLASSES: [&str; 4] =
    [".AclAuthorizer", ".SimpleAclAuthorizer", ".StandardAuthorizer", ".DefaultKafkaPrincipalBuilder"];

/// Settings that matter whatever their value, with what the operator must know.
const BEHAVIORS: [(&str, &str); 5] = [
    ("super.users", "the source has super.users: name them in Cairn's super-users"),
    (
        "allow.everyone.if.no.acl.found",
        "the source sets allow.everyone.if.no.acl.found: give Cairn's allow-everyone-if-no-acl-found the same value",
    ),
    ("delegation.token.secret.key", "the source issues delegation tokens, and Cairn does not"),
    ("create.topic.policy.class.name", "the source has a policy for new topics, and Cairn loads no plug-ins"),
    ("alter.config.policy.class.name", "the source has a policy for settings, and Cairn loads no plug-ins"),
];

/// Settings that matter above Cairn's limit or default.
const LIMITS: [(&str, u64, &str); 3] = [
    (
        "transaction.max.timeout.ms",
        3_600_000,
        "raise Cairn's transaction-timeout-max-ms, which is one hour by default",
    ),
    (
        "offset.metadata.max.bytes",
        4096,
        "Cairn rejects a committed offset with more than 4,096 bytes of metadata",
    ),
    (
        "offsets.retention.minutes",
        7 * 24 * 60,
        "raise Cairn's offsets-retention-ms, which is seven days by default",
    ),
];

/// Checks the settings of one broker. The findings of equal brokers merge.
pub(super) fn check(configs: &Configs, findings: &mut Findings) {
    for (key, entry) in configs.iter().filter(|(_, entry)| entry.source != ConfigSource::Default) {
        let value = entry.value.as_deref().unwrap_or_default().trim();
        if uses_kerberos(configs, key, value) {
            findings.add_about(Rule::Kerberos, "the source's brokers accept Kerberos (GSSAPI)", key);
        }
        let is_standard = value == "DEFAULT" || STANDARD_CLASSES.iter().any(|class| value.ends_with(class));
        if (key.ends_with("ssl.principal.mapping.rules") || key.ends_with("principal.builder.class"))
            && !is_standard
        {
            findings.add_about(Rule::PrincipalMapping, "the source's principal mappings are not copied", key);
        }
        if key == "authorizer.class.name" && !value.is_empty() && !is_standard {
            let message =
                format!("the source's authorizer is {value}: the link copies only what it reports as ACLs");
            findings.add(Rule::BrokerSetting, message);
        }
        if let Some(message) = login_without_users(key, value) {
            findings.add(Rule::BrokerSetting, message);
        }
        for (_, message) in BEHAVIORS.iter().filter(|(name, _)| name == key) {
            findings.add(Rule::BrokerSetting, *message);
        }
        for (_, limit, message) in LIMITS.iter().filter(|(name, ..)| name == key) {
            if value.parse::<u64>().is_ok_and(|number| number > *limit) {
                findings.add(Rule::BrokerSetting, format!("the source has {key}={value}: {message}"));
            }
        }
    }
}

/// Compares one broker's `auto.create.topics.enable`, even as a default, with the target's.
pub(super) fn check_auto_creation(configs: &Configs, target: Option<bool>, findings: &mut Findings) {
    const KEY: &str = "auto.create.topics.enable";
    let Some(value) = configs.get(KEY).and_then(|entry| entry.value.as_deref()) else { return };
    let source = value.trim().eq_ignore_ascii_case("true");
    match target {
        Some(target) if target == source => {}
        Some(target) => findings.add(
            Rule::BrokerSetting,
            format!("the source has {KEY}={source}, and the target {target}: set Cairn's auto-create-topics to {source}"),
        ),
        None => findings.add(Rule::Unchecked, format!("the source has {KEY}={source}, and the target does not report its auto-create-topics")),
    }
}

/// Whether a setting enables or configures a SASL mechanism, whose name is in lower case.
fn enables(mechanism: &str, key: &str, value: &str) -> bool {
    let is_listed = value.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(mechanism));
    (key.ends_with("sasl.enabled.mechanisms") && is_listed)
        || key.ends_with(&format!(".{mechanism}.sasl.jaas.config"))
}

/// GSSAPI is also the default mechanism, which a broker without SASL never uses. A service name shows that it does, unless the
/// operator has replaced that default.
fn uses_kerberos(configs: &Configs, key: &str, value: &str) -> bool {
    let has_default =
        configs.get("sasl.enabled.mechanisms").is_none_or(|entry| entry.source == ConfigSource::Default);
    enables("gssapi", key, value) || (has_default && key.ends_with("sasl.kerberos.service.name"))
}

fn login_without_users(key: &str, value: &str) -> Option<&'static str> {
    if enables("plain", key, value) {
        return Some(
            "the source accepts PLAIN, whose users Kafka does not list: create them with `cairn user create`",
        );
    }
    enables("oauthbearer", key, value)
        .then_some("the source accepts tokens: configure Cairn for the same issuer")
}
