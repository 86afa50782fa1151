//! Decides the new contents of a security directory's certificate files. Does no I/O.

use super::files::{AUTHORITY_DAYS, CERTIFICATE_DAYS, DAY_SECONDS, Files, validity};
use crate::support::failure::Failure;
use cairn_security::authority::{Renewal, StoredAuthority};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// What happens to one `.pem` file.
#[derive(Debug)]
pub(super) struct Outcome {
    /// Relative to the directory.
    pub(super) path: String,
    /// `None` if the file stays as it is.
    pub(super) contents: Option<String>,
    /// `None` if the file has no certificate that the directory's authorities generated.
    pub(super) renewal: Option<Renewal>,
}

pub(super) fn date(seconds: u64) -> String {
    cairn_values::format::timestamp(i64::try_from(seconds * 1000).unwrap_or(i64::MAX))
}

/// Returns an outcome for each `.pem` file, with the authorities first. `now` is in seconds since the Unix epoch.
pub(super) fn plan(files: &Files, extends_authorities: bool, now: u64) -> Result<Vec<Outcome>, Failure> {
    let [clients, brokers] =
        ["clients", "brokers"].map(|name| authority(files, name, extends_authorities, now));
    let authorities = [clients?, brokers?];
    let certificates = files.iter().filter(|(path, _)| path.ends_with(".pem"));
    let outcomes: Vec<_> =
        certificates.map(|(path, text)| renew_file(path, text, &authorities, now)).collect();
    if outcomes.iter().filter_map(|outcome| outcome.renewal.as_ref()).all(|renewal| renewal.is_authority) {
        return Err(Failure::failed("the directory has no certificate that its authorities issued")
            .advise("copy the .pem files of each broker back into broker-N/; their keys are not needed"));
    }
    Ok(outcomes)
}

/// A second run changes nothing, and a clock that is behind shortens nothing.
fn is_gain(previous_expiry: u64, expiry: u64) -> bool {
    expiry > previous_expiry + DAY_SECONDS
}

fn authority(files: &Files, name: &str, extends: bool, now: u64) -> Result<StoredAuthority, Failure> {
    let unusable = || {
        Failure::failed(format!("authorities/{name}.pem and {name}.key are missing, or are not a generated authority and its key"))
            .advise("name the whole directory that `cairn security init` wrote. If its keys are lost, replace the authorities: see docs/operate/security.md")
    };
    let file = |extension| files.get(&format!("authorities/{name}.{extension}")).ok_or_else(unusable);
    let stored = StoredAuthority::parse(file("pem")?, file("key")?).ok_or_else(unusable)?;
    let extension = validity(now, AUTHORITY_DAYS);
    if extends && is_gain(stored.expiry(), extension.end) {
        return stored.extended(extension).ok_or_else(unusable);
    }
    // No broker can see a client's copy of the authority. A silent extension would end the alerts while that copy still expires.
    if stored.expiry() < validity(now, CERTIFICATE_DAYS).end {
        let date = date(stored.expiry());
        return Err(Failure::failed(format!(
            "authorities/{name}.pem is valid only until {date}, so new certificates would outlast it"
        ))
        .advise("add --authorities, and then give the new clients/ca.pem to every client"));
    }
    Ok(stored)
}

/// Keeps everything else in the file, such as another authority that an operator has appended.
fn renew_file(path: &str, text: &str, authorities: &[StoredAuthority], now: u64) -> Outcome {
    let mut outcome = Outcome { path: path.to_owned(), contents: None, renewal: None };
    for block in text.split_inclusive(END).filter_map(|part| part.get(part.rfind(BEGIN)?..)) {
        let renewed =
            authorities.iter().find_map(|authority| authority.renew(block, validity(now, CERTIFICATE_DAYS)));
        let Some(mut renewal) = renewed else { continue };
        if is_gain(renewal.previous_expiry, renewal.expiry) {
            outcome.contents =
                Some(outcome.contents.as_deref().unwrap_or(text).replace(block, renewal.certificate.trim()));
        } else {
            renewal.expiry = renewal.previous_expiry;
        }
        outcome.renewal.get_or_insert(renewal);
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::{super::files, *};

    const START: u64 = 1 << 30;

    fn generated() -> Files {
        let plan = files::Plan {
            hosts: vec![vec!["a".into()]],
            kafka: vec![],
            grpc: vec![],
            acl_mode: cairn_client::AclMode::Enforce,
            clients: vec!["app".into()],
        };
        files::generate(&plan, "/", START).unwrap()
    }

    fn changes(files: &Files, extends_authorities: bool, day: u64) -> Files {
        let outcomes = plan(files, extends_authorities, START + day * DAY_SECONDS).unwrap();
        outcomes.into_iter().filter_map(|outcome| Some((outcome.path, outcome.contents?))).collect()
    }

    #[test]
    fn expired_certificates_are_renewed_once_and_never_shortened() {
        let mut files = generated();
        let changed = changes(&files, false, 900);
        assert_eq!(
            Vec::from_iter(changed.keys()),
            ["broker-1/internal.pem", "broker-1/server.pem", "clients/app.pem"]
        );
        files.extend(changed);
        assert!(changes(&files, false, 900).is_empty() && changes(&files, false, 10).is_empty());
    }

    #[test]
    fn expiring_authority_needs_the_flag_and_an_interrupted_run_resumes() {
        let original = generated();
        assert!(plan(&original, false, START + 3000 * DAY_SECONDS).unwrap_err().message.contains("outlast"));
        let all = changes(&original, true, 3000);
        assert_eq!(all.len(), 8);
        for written in 0..=all.len() {
            let mut files = original.clone();
            files.extend(all.clone().into_iter().take(written));
            let rest = changes(&files, true, 3000);
            assert!(rest.keys().eq(all.keys().skip(written)));
            files.extend(rest);
            assert_eq!(files["clients/ca.pem"], files["authorities/clients.pem"]);
        }
    }

    #[test]
    fn certificates_of_other_authorities_are_kept() {
        let mut files = generated();
        let other = generated();
        files.insert("broker-1/server.pem".into(), other["broker-1/server.pem"].clone());
        files.get_mut("clients/ca.pem").unwrap().push_str(&other["clients/ca.pem"]);
        let changed = changes(&files, true, 800);
        assert!(!changed.contains_key("broker-1/server.pem"));
        assert_eq!(
            changed["clients/ca.pem"],
            changed["authorities/clients.pem"].clone() + &other["clients/ca.pem"]
        );
    }
}
