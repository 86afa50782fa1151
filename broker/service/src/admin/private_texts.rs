//! Encrypts texts for the readers of a topic, and decrypts them for callers that may read it. No key leaves the brokers, so a
//! revoked permission ends the access at once.

use super::security::SecurityError;
use crate::{Access, Admin, AdmissionError, Context, TopicError, host, with_timeout};
use cairn_access::{AclMode, Operation};
use cairn_metadata::{ClusterSecret, Command, SecurityChange};
use cairn_proto::v1::TopicText;
use cairn_security::private_text;
use std::collections::HashMap;

impl Admin {
    /// Encrypts each text. Returns `None` if every client may read every topic.
    pub async fn encrypt_texts(
        &self,
        context: &Context,
        texts: &[TopicText],
    ) -> Result<Option<Vec<String>>, SecurityError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(texts.len())?;
        let mut image = self.metadata.image();
        if image.security.acl_mode == AclMode::Off {
            return Ok(None);
        }
        if image.security.secret.is_none() {
            let change = SecurityChange::CreateSecret(ClusterSecret(cairn_security::random_text()));
            let proposal = host::propose(&self.metadata, Command::AlterSecurity(change));
            with_timeout(timeout, proposal).await.ok_or(TopicError::TimedOut)?.map_err(TopicError::from)?;
            // Another broker's secret may have been committed first.
            image = self.metadata.image();
        }
        let secret = image.security.secret.as_ref();
        let encrypt = |entry: &TopicText| private_text::encrypt(&secret?.0, &entry.topic, &entry.text);
        let encrypted: Option<Vec<String>> = texts.iter().map(encrypt).collect();
        encrypted
            .map(Some)
            .ok_or_else(|| SecurityError::Invalid("the broker cannot encrypt the texts".into()))
    }

    /// Decrypts the texts whose topics the caller may read, and returns them by index.
    pub fn decrypt_texts(
        &self,
        context: &Context,
        texts: &[TopicText],
    ) -> Result<HashMap<u32, String>, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(texts.len())?;
        let image = self.metadata.image();
        let mut decrypted = HashMap::new();
        let Some(ClusterSecret(secret)) = &image.security.secret else { return Ok(decrypted) };
        let permissions = self.base.security().permissions(&context.principal);
        for (index, entry) in (0_u32..).zip(texts) {
            if permissions.allows(Access::topic(Operation::Read, &entry.topic))
                && let Some(text) = private_text::decrypt(secret, &entry.topic, &entry.text)
            {
                decrypted.insert(index, text);
            }
        }
        Ok(decrypted)
    }
}
