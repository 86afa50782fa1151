//! Handshakes in memory, with certificates as other tools issue them.

use super::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, DnValue, IsCa, KeyPair, date_time_ymd,
};
use rustls::{ClientConnection, Connection, ServerConnection};

type Issued = CertifiedIssuer<'static, KeyPair>;

const PAST: i32 = 2001;
const FUTURE: i32 = 3000;
/// A time in 2020.
const NOW: i64 = 1_600_000_000;

/// Issues a certificate for [`BROKER_NAME`]. It is marked as a CA unless its name is `leaf`.
fn issue(name: impl Into<DnValue>, issuer: Option<&Issued>, end_year: i32) -> Issued {
    let mut params = CertificateParams::new([BROKER_NAME.to_owned()]).unwrap();
    let name = name.into();
    if name != DnValue::from("leaf") {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = date_time_ymd(end_year, 1, 1);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn identity(chain: &[&Issued], trusted: &Issued, now: i64) -> Identity {
    let file: String = chain.iter().map(|one| one.pem()).collect();
    let key = chain[0].key().serialize_pem();
    Identity::parse(file.as_bytes(), key.as_bytes(), Some(trusted.pem().as_bytes()), now).unwrap()
}

fn handshake(client: &Identity, server: &Identity, host: &'static str) -> Result<(), String> {
    let client =
        ClientConnection::new(client.broker_client_config().unwrap().into(), host.try_into().unwrap());
    let server =
        ServerConnection::new(server.server_config(ClientCertificates::Required, true).unwrap().into());
    let mut sender = Connection::from(client.unwrap());
    let mut receiver = Connection::from(server.unwrap());
    while sender.wants_write() {
        let mut bytes = Vec::new();
        sender.write_tls(&mut bytes).unwrap();
        let mut unread = bytes.as_slice();
        while !unread.is_empty() {
            receiver.read_tls(&mut unread).unwrap();
            receiver.process_new_packets().map_err(|error| describe(&error))?;
        }
        std::mem::swap(&mut sender, &mut receiver);
    }
    assert!(!sender.is_handshaking() && !receiver.is_handshaking());
    Ok(())
}

#[test]
fn self_signed_certificate_must_be_trusted_current_and_name_the_host() {
    let [own, other, expired] = [FUTURE, FUTURE, PAST].map(|year| issue("self", None, year));
    let valid = identity(&[&own], &own, NOW);
    assert_eq!(handshake(&valid, &valid, BROKER_NAME), Ok(()));
    assert!(handshake(&valid, &valid, "elsewhere").unwrap_err().contains("not valid for name"));
    for (presented, trusted, problem) in [(&other, &own, "marked as a CA"), (&expired, &expired, "expired")] {
        let peer = identity(&[presented], &own, 0);
        let verifier = identity(&[&own], trusted, 0);
        assert!(handshake(&peer, &verifier, BROKER_NAME).unwrap_err().contains(problem));
        assert!(handshake(&verifier, &peer, BROKER_NAME).unwrap_err().contains(problem));
    }
}

#[test]
fn expired_ca_certificate_matters_only_if_it_is_needed() {
    let [root, old_root] = [FUTURE, PAST].map(|year| issue("root", None, year));
    let [issuing, old_issuing] = [FUTURE, PAST].map(|year| issue("issuing", Some(&root), year));
    let [leaf, orphan] = [&issuing, &old_issuing].map(|issuer| issue("leaf", Some(issuer), FUTURE));
    let bundle = identity(&[&leaf, &old_issuing, &issuing, &old_root], &root, NOW);
    assert!(bundle.expiry > NOW && bundle.expired.len() == 1, "{:?}", bundle.expired);
    assert_eq!(handshake(&bundle, &bundle, BROKER_NAME), Ok(()));
    let broken = identity(&[&orphan, &old_issuing], &root, NOW);
    assert!(broken.expiry < NOW && matches!(broken.broker_client_config(), Err(TlsError::ExpiredChain(_))));
}

#[test]
fn subject_does_not_depend_on_its_string_type() {
    for (name, expected) in [
        (DnValue::TeletexString("a_b".try_into().unwrap()), "CN=a_b"),
        (DnValue::BmpString("Jörg,O".try_into().unwrap()), r"CN=Jörg\,O"),
    ] {
        assert_eq!(subject(issue(name, None, FUTURE).der()).as_deref(), Some(expected));
    }
}
