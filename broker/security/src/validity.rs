//! When a certificate chain expires. Bundles often carry certificates that only old clients need, such as a root's
//! cross-signature. The broker cannot know which authorities its clients trust, so only an expired leaf is an error.

use cairn_tls::pem::PemError;
use rustls::pki_types::CertificateDer;
use x509_parser::parse_x509_certificate;

/// One certificate's names and the end of its validity.
pub(crate) struct Validity {
    subject: String,
    issuer: String,
    /// In seconds since the Unix epoch.
    pub(crate) end: i64,
    pub(crate) date: String,
}

pub(crate) fn parse(certificates: &[CertificateDer<'_>]) -> Result<Vec<Validity>, PemError> {
    let parse_one = |(index, der): (usize, &CertificateDer<'_>)| {
        let (_, parsed) = parse_x509_certificate(der).or(Err(PemError::Certificate(index + 1)))?;
        let [subject, issuer] =
            [parsed.subject(), parsed.issuer()].map(|name| crate::subject::format(name).unwrap_or_default());
        let end = parsed.validity().not_after;
        Ok(Validity { subject, issuer, end: end.timestamp(), date: end.to_string() })
    };
    certificates.iter().enumerate().map(parse_one).collect()
}

/// Returns the expiry to monitor, and a description of each expired certificate after the leaf. An expired one counts towards
/// the expiry only if it issued the leaf, because nearly every client needs that one.
pub(crate) fn of_chain(leaf: &Validity, rest: &[Validity], now: i64) -> (i64, Vec<String>) {
    let is_renewed = |old: &Validity| rest.iter().any(|new| new.subject == old.subject && new.end > old.end);
    let latest = || rest.iter().filter(|one| !is_renewed(one));
    let monitored = latest().filter(|one| one.end >= now || one.subject == leaf.issuer);
    let expired =
        latest().filter(|one| one.end < now).map(|one| format!("{} expired on {}", one.subject, one.date));
    (monitored.map(|one| one.end).fold(leaf.end, i64::min), expired.collect())
}
