//! The `PrivateTexts` service: encrypts and decrypts texts that only the readers of a topic may see.

use super::{SMALL_REQUEST_BYTES_MAX, Services, error_code::ToErrorCode as _, service_macro::grpc_service};
use cairn_proto::v1::{
    DecryptTextsResponse, EncryptTextsResponse, TextsRequest,
    private_texts_server::{PrivateTexts, PrivateTextsServer},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl PrivateTexts for Services {
        fn encrypt_texts(TextsRequest) -> EncryptTextsResponse;
        fn decrypt_texts(TextsRequest) -> DecryptTextsResponse;
    }
}

pub(super) fn server(services: &Services) -> PrivateTextsServer<Services> {
    PrivateTextsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl Services {
    async fn encrypt_texts(
        &self,
        request: Request<TextsRequest>,
    ) -> Result<Response<EncryptTextsResponse>, Status> {
        let context = self.call_context(&request);
        let texts = request.into_inner().texts;
        let mut response = EncryptTextsResponse::default();
        match self.broker.admin().encrypt_texts(&context, &texts).await {
            Ok(Some(encrypted)) => response.texts = encrypted,
            Ok(None) => response.is_off = true,
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }

    async fn decrypt_texts(
        &self,
        request: Request<TextsRequest>,
    ) -> Result<Response<DecryptTextsResponse>, Status> {
        let context = self.call_context(&request);
        let mut response = DecryptTextsResponse::default();
        match self.broker.admin().decrypt_texts(&context, &request.get_ref().texts) {
            Ok(decrypted) => response.texts = decrypted,
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }
}
