//! The fuzz entry point for everything that a client sends before it is authenticated. Any panic is a bug.

use crate::{
    jwt::{Expected, KeySet},
    sasl,
    scram::{self, ClientFirst},
};
use cairn_access::Mechanism;
use std::{sync::LazyLock, time::Duration};

/// An Ed25519 key set. The key is the curve's base point.
const KEYS: &[u8] =
    br#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"WGZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmY"}]}"#;

/// Gives `data` to every SASL parser. Its first line is SCRAM's first message, and the rest is the final one. No input may
/// authenticate as a user that does not exist.
pub fn sasl(data: &[u8]) {
    static KEY_SET: LazyLock<Result<KeySet, String>> = LazyLock::new(|| KeySet::parse(KEYS));
    if let Ok((user, password)) = sasl::plain(data) {
        assert!(!user.is_empty() && !password.is_empty());
    }
    let Ok(keys) = &*KEY_SET else { panic!("the key set is invalid") };
    if let Ok((_, token)) = sasl::bearer(data) {
        assert!(keys.verify(token, &Expected::default(), Duration::ZERO).is_err());
    }
    let mut lines = data.splitn(2, |byte| *byte == b'\n');
    if let Ok(first) = ClientFirst::parse(lines.next().unwrap_or_default()) {
        let credential = scram::decoy(Mechanism::ScramSha256, b"seed", first.user());
        let result = first.challenge(credential, "2").finish(lines.next().unwrap_or_default());
        assert!(!matches!(result, Ok(Some(_))));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    const SEEDS: [&str; 3] = [
        "n,a=a=2C,n=a=2C,r=1,x=y\nc=bixhPWE9MkMs,r=12,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "n,,\x01auth=Bearer eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhIn0.AAAA\x01\x01",
        "a\0a\0password",
    ];

    proptest! {
        #![proptest_config(ProptestConfig { cases: 3000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn mutated_messages_neither_panic_nor_authenticate(
            seed in 0..SEEDS.len(),
            edits in prop::collection::vec((any::<prop::sample::Index>(), 0..3_usize, ".{0,2}|[,=\\x00\\x01]"), 0..4),
        ) {
            let mut data = SEEDS[seed].as_bytes().to_vec();
            for (position, removed, inserted) in edits {
                let start = position.index(data.len());
                data.splice(start..data.len().min(start + removed), inserted.bytes());
            }
            super::sasl(&data);
        }
    }
}
