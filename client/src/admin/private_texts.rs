//! Texts that only the readers of a topic may see. Brokers encrypt and decrypt them.

use super::{Admin, check_code};
use crate::{AdminError, response::Answer, retry::code_of};
use cairn_proto::v1::{
    DecryptTextsResponse, EncryptTextsResponse, ErrorCode, TextsRequest, TopicText,
    private_texts_client::PrivateTextsClient,
};
use std::collections::HashMap;

impl Answer for EncryptTextsResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (code_of(self.error), &self.message)
    }
}

impl Answer for DecryptTextsResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (code_of(self.error), &self.message)
    }
}

impl Admin {
    /// Encrypts texts, so that a program can store them in a topic with more readers. Each entry is a topic and a text that only
    /// its readers may see. A call takes up to 1,000 texts, with 1 MiB in all.
    ///
    /// Returns `None` if the cluster encrypts nothing, because its ACL mode is `off`.
    ///
    /// # Errors
    /// See [`AdminError`]. The call is safe to repeat.
    pub async fn encrypt_texts(
        &self,
        texts: Vec<(String, String)>,
    ) -> Result<Option<Vec<String>>, AdminError> {
        let request = texts_request(texts);
        let call = self.request_with_quorum(true, |channel| {
            let request = request.clone();
            async move { PrivateTextsClient::new(channel).encrypt_texts(request).await }
        });
        let reply: EncryptTextsResponse = call.await?;
        check_code("", reply.error, reply.message)?;
        Ok(if reply.is_off { None } else { Some(reply.texts) })
    }

    /// Decrypts the results of [`encrypt_texts`](Self::encrypt_texts), each with its topic. Returns the texts by their index,
    /// without those whose topic the caller may not read.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn decrypt_texts(
        &self,
        texts: Vec<(String, String)>,
    ) -> Result<HashMap<u32, String>, AdminError> {
        let request = texts_request(texts);
        let call = self.request_with_quorum(true, |channel| {
            let request = request.clone();
            async move { PrivateTextsClient::new(channel).decrypt_texts(request).await }
        });
        let reply: DecryptTextsResponse = call.await?;
        check_code("", reply.error, reply.message)?;
        Ok(reply.texts)
    }
}

fn texts_request(texts: Vec<(String, String)>) -> TextsRequest {
    TextsRequest { texts: texts.into_iter().map(|(topic, text)| TopicText { topic, text }).collect() }
}
