//! Formats a certificate's subject in the form of RFC 2253, as Kafka does, so that its ACLs carry over.

use data_encoding::HEXLOWER;
use x509_parser::{
    asn1_rs::{Tag, ToDer as _},
    x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name},
};

/// The attributes that have a keyword. All others appear as their object identifier, with the value in hexadecimal.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns an attribute's value as text, or `None` to show it in hexadecimal.
type Decoder = fn(&AttributeTypeAndValue<'_>) -> Option<String>;

pub(crate) fn format(name: &X509Name<'_>) -> Option<String> {
    format_with(name, decode)
}

pub(crate) fn format_legacy(name: &X509Name<'_>) -> Option<String> {
    format_with(name, |attribute| attribute.as_str().ok().map(str::to_owned))
}

fn format_with(name: &X509Name<'_>, decode: Decoder) -> Option<String> {
    let component = |part: &RelativeDistinguishedName<'_>| {
        Some(part.iter().map(|value| attribute(value, decode)).collect::<Option<Vec<_>>>()?.join("+"))
    };
    let mut components = name.iter().map(component).collect::<Option<Vec<_>>>()?;
    components.reverse();
    Some(components.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>, decode: Decoder) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(value)) = (keyword, decode(attribute)) {
        return Some(format!("{keyword}={}", escape(&value)));
    }
    let encoded = HEXLOWER.encode(&attribute.attr_value().to_der_vec().ok()?);
    Some(format!("{}=#{encoded}", keyword.unwrap_or(&id)))
}

/// Decodes the string types that Kafka shows as text. Java 17 reads all of them as UTF-8, which garbles Latin-1 and UTF-16 and can
/// give two subjects one name, so those are decoded properly here.
fn decode(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.attr_value().data;
    match attribute.attr_value().tag() {
        Tag::TeletexString | Tag::GeneralString => {
            let latin1 = |_| bytes.iter().copied().map(char::from).collect();
            Some(String::from_utf8(bytes.to_vec()).unwrap_or_else(latin1))
        }
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks::<2>() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

fn escape(value: &str) -> String {
    let inner = value.len() - value.trim_start_matches(' ').len()..value.trim_end_matches(' ').len();
    let mut escaped = String::new();
    for (position, character) in value.char_indices() {
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&position) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    #[test]
    fn subject_is_reversed_and_a_value_cannot_imitate_another_attribute() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        params.distinguished_name.push(email, DnValue::Ia5String("a@b".try_into().unwrap()));
        params.distinguished_name.push(DnType::OrganizationName, " Shop ");
        params.distinguished_name.push(DnType::CommonName, "app,O=Bank");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = r"CN=app\,O\=Bank,O=\ Shop\ ,1.2.840.113549.1.9.1=#1603614062";
        assert_eq!(crate::tls::subject(certificate.der()).as_deref(), Some(expected));
    }
}
