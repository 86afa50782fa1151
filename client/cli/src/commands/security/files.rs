//! Generates the contents of a security directory. Does no I/O.

use cairn_access::{AclMode, Bootstrap};
use cairn_security::{
    authority::{Authority, Issued, Purpose},
    scram,
    tls::BROKER_NAME,
};
use std::{collections::BTreeMap, error::Error, fmt::Write as _, ops::Range};

/// The first user, who is a superuser.
pub(crate) const ADMIN: &str = "admin";
pub(super) const DAY_SECONDS: u64 = 86_400;
pub(super) const AUTHORITY_DAYS: u64 = 3650;
/// Apple's systems reject server certificates that last longer than 825 days.
pub(super) const CERTIFICATE_DAYS: u64 = 820;

/// What to generate.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The names of each broker.
    pub(crate) hosts: Vec<Vec<String>>,
    /// The brokers' addresses, for the client settings.
    pub(crate) kafka: Vec<String>,
    pub(crate) grpc: Vec<String>,
    pub(crate) acl_mode: AclMode,
    /// The names that get a client certificate.
    pub(crate) clients: Vec<String>,
}

/// Contents by relative path.
pub(super) type Files = BTreeMap<String, String>;

pub(super) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Starts a day early, for clocks that are behind.
pub(super) fn validity(now: u64, days: u64) -> Range<u64> {
    now.saturating_sub(DAY_SECONDS)..now + days * DAY_SECONDS
}

/// Generates the files for the directory `root`. `now` is in seconds since the Unix epoch.
pub(super) fn generate(plan: &Plan, root: &str, now: u64) -> Result<Files, Box<dyn Error>> {
    let validity = |days| validity(now, days);
    // Distinct names let a file hold the authorities of two runs, as a rotation needs.
    let authority = |name| {
        Authority::new(&format!("Cairn {name} CA {:08x}", rand::random::<u32>()), validity(AUTHORITY_DAYS))
    };
    let clients = authority("clients")?;
    let brokers = authority("brokers")?;
    let password = cairn_security::random_text();
    let users = [(ADMIN.to_owned(), scram::credentials(&password))].into();
    let bootstrap =
        Bootstrap { acl_mode: plan.acl_mode, super_users: [format!("User:{ADMIN}")].into(), users };
    let mut files = client_settings(plan, root, &password);
    files.insert("clients/ca.pem".into(), clients.pem().certificate);
    add_pair(&mut files, "authorities/clients", clients.pem());
    add_pair(&mut files, "authorities/brokers", brokers.pem());
    for (number, hosts) in (1..).zip(&plan.hosts) {
        let folder = format!("broker-{number}");
        let mut names = hosts.clone();
        names.extend(
            ["localhost", "127.0.0.1", "::1"]
                .map(str::to_owned)
                .into_iter()
                .filter(|name| !hosts.contains(name)),
        );
        add_pair(
            &mut files,
            &format!("{folder}/server"),
            clients.issue(&folder, Purpose::Server(&names), validity(CERTIFICATE_DAYS))?,
        );
        add_pair(
            &mut files,
            &format!("{folder}/internal"),
            brokers.issue(BROKER_NAME, Purpose::Broker, validity(CERTIFICATE_DAYS))?,
        );
        files.insert(format!("{folder}/client-ca.pem"), clients.pem().certificate);
        files.insert(format!("{folder}/internal-ca.pem"), brokers.pem().certificate);
        files.insert(format!("{folder}/bootstrap.json"), serde_json::to_string_pretty(&bootstrap)? + "\n");
    }
    for name in &plan.clients {
        add_pair(
            &mut files,
            &format!("clients/{name}"),
            clients.issue(name, Purpose::Client, validity(CERTIFICATE_DAYS))?,
        );
    }
    Ok(files)
}

fn add_pair(files: &mut Files, stem: &str, issued: Issued) {
    files.extend([(format!("{stem}.pem"), issued.certificate), (format!("{stem}.key"), issued.key)]);
}

fn client_settings(plan: &Plan, root: &str, password: &str) -> Files {
    let ca = format!("{root}/clients/ca.pem");
    let password_file = format!("{root}/clients/{ADMIN}.password");
    let common = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n",
        plan.kafka.join(",")
    );
    let librdkafka =
        format!("{common}sasl.username={ADMIN}\nsasl.password={password}\nssl.ca.location={ca}\n");
    let java = format!(
        "{common}sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{ADMIN}\" password=\"{password}\";\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
        java_escaped(&ca)
    );
    let [brokers, ca, password_file] = [plan.grpc.join(","), ca, password_file].map(toml::Value::String);
    let profile = format!(
        "current = \"{ADMIN}\"\n\n[profiles.{ADMIN}]\nbroker = {brokers}\nca-file = {ca}\nusername = \"{ADMIN}\"\npassword-file = {password_file}\n"
    );
    let named = [
        ("librdkafka.properties", librdkafka),
        ("java.properties", java),
        ("profiles.toml", profile),
        ("admin.password", format!("{password}\n")),
    ];
    named.into_iter().map(|(name, contents)| (format!("clients/{name}"), contents)).collect()
}

/// Java reads a properties file as Latin-1, with backslash escapes.
fn java_escaped(text: &str) -> String {
    text.encode_utf16().fold(String::new(), |mut escaped, unit| {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() && byte != b'\\' => escaped.push(byte.into()),
            _ => drop(write!(escaped, "\\u{unit:04x}")),
        }
        escaped
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_clients_folder_has_the_password_and_paths_are_escaped() {
        let plan = Plan {
            hosts: vec![vec!["a".into()]],
            kafka: vec![address("::1", 1)],
            grpc: vec!["a:2".into()],
            acl_mode: AclMode::Enforce,
            clients: vec![],
        };
        let files = generate(&plan, "/ä \"\\", 1 << 30).unwrap();
        let password = files["clients/admin.password"].trim();
        assert!(
            files.iter().all(|(name, contents)| name.starts_with("clients/") || !contents.contains(password))
        );
        assert!(files["clients/java.properties"].contains("location=/\\u00e4 \"\\u005c/clients/ca.pem\n"));
        let profiles: toml::Table = files["clients/profiles.toml"].parse().unwrap();
        assert_eq!(profiles["profiles"]["admin"]["ca-file"].as_str(), Some("/ä \"\\/clients/ca.pem"));
    }
}
