//! `SaslHandshake` and `SaslAuthenticate`. A login reads its own messages, so no other request runs during one. A failure is
//! sent to the client before the connection closes, because clients otherwise retry indefinitely.

use super::{
    call::{DispatchError, ReplyHeader},
    close_reason::CloseReason,
    connection::Connection,
};
use bytes::{Buf as _, Bytes};
use cairn_proto::kafka::{
    ErrorCode, RequestBody, ResponseBody, SecretBytes,
    sasl::{SaslAuthenticateResponse, SaslHandshakeResponse},
};
use cairn_service::security::{LoginError, SaslExchange, SaslStep};
use tokio::time::timeout;

impl Connection {
    /// Serves the login that `request` starts.
    pub(super) async fn log_in(
        &mut self,
        header: ReplyHeader,
        request: RequestBody,
    ) -> Result<(), CloseReason> {
        let methods = self.client.listener.auth;
        let is_logged_in = self.client.session().is_some();
        let RequestBody::SaslHandshake(handshake) = request else {
            let problem = "SaslAuthenticate must follow SaslHandshake";
            self.send(header, failure(ErrorCode::ILLEGAL_SASL_STATE, problem.into())).await?;
            return if is_logged_in { Ok(()) } else { Err(CloseReason::Sasl(problem.into())) };
        };
        let mechanisms: Vec<String> = methods.mechanisms().into_iter().map(str::to_owned).collect();
        if !methods.has_login() {
            return self
                .send(header, SaslHandshakeResponse { error_code: ErrorCode::ILLEGAL_SASL_STATE, mechanisms })
                .await;
        }
        let Some(exchange) = SaslExchange::begin(methods, &handshake.mechanism) else {
            let problem = format!("the client's SASL mechanism is not one of {}", mechanisms.join(", "));
            self.send(
                header,
                SaslHandshakeResponse { error_code: ErrorCode::UNSUPPORTED_SASL_MECHANISM, mechanisms },
            )
            .await?;
            return Err(CloseReason::Sasl(problem));
        };
        self.send(header, SaslHandshakeResponse { error_code: ErrorCode::NONE, mechanisms }).await?;
        let time_max = self.shared.options.connections.handshake_timeout;
        timeout(time_max, self.exchange(exchange, header.version == 0))
            .await
            .map_err(|_elapsed| CloseReason::LoginOverdue)?
    }

    /// After version 0 of the handshake the messages are bare: each has a length and no header.
    async fn exchange(&mut self, mut exchange: SaslExchange, is_bare: bool) -> Result<(), CloseReason> {
        loop {
            let (header, message) = self.next_message(is_bare).await?;
            match exchange.step(self.shared.broker.security(), &self.client, &message).await {
                SaslStep::Continue(next, message) => {
                    self.send_message(header, message, 0).await?;
                    exchange = next;
                }
                SaslStep::Done(message) => {
                    return self.send_message(header, message, self.session_lifetime_ms()).await;
                }
                SaslStep::Failed(error) => return self.fail(header, error).await,
            }
        }
    }

    async fn next_message(&mut self, is_bare: bool) -> Result<(Option<ReplyHeader>, Bytes), CloseReason> {
        if is_bare {
            return Ok((
                None,
                self.frames
                    .next_of_login(&mut self.stream, &self.client)
                    .await?
                    .ok_or(CloseReason::Disconnected)?,
            ));
        }
        let request = self.next_login_request().await?;
        match request.body {
            RequestBody::SaslAuthenticate(message) => Ok((Some(request.header), message.auth_bytes.0)),
            _ => Err(CloseReason::Sasl("the client sent another request during its SASL exchange".into())),
        }
    }

    /// Zero means that the session does not end.
    fn session_lifetime_ms(&self) -> i64 {
        let left = self
            .client
            .session()
            .and_then(|session| session.ends_at)
            .map(|end| end.since(self.shared.broker.clock().now()));
        left.map_or(0, |left| i64::try_from(left.as_millis()).unwrap_or(i64::MAX).max(1))
    }

    async fn send_message(
        &mut self,
        header: Option<ReplyHeader>,
        message: String,
        session_lifetime_ms: i64,
    ) -> Result<(), CloseReason> {
        let message = Bytes::from(message);
        let Some(header) = header else {
            let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
            return self.write(length.as_slice().chain(message)).await;
        };
        self.send(
            header,
            SaslAuthenticateResponse {
                auth_bytes: SecretBytes(message),
                session_lifetime_ms,
                ..Default::default()
            },
        )
        .await
    }

    /// A transient failure only closes the connection, so that the client retries.
    async fn fail(&mut self, header: Option<ReplyHeader>, error: LoginError) -> Result<(), CloseReason> {
        if let Some(header) = header.filter(|_| !error.is_transient()) {
            self.send(
                header,
                failure(ErrorCode::SASL_AUTHENTICATION_FAILED, format!("authentication failed: {error}")),
            )
            .await?;
        }
        Err(error.into())
    }

    async fn send(
        &mut self,
        header: ReplyHeader,
        response: impl Into<ResponseBody>,
    ) -> Result<(), CloseReason> {
        let frame =
            response.into().frame(header.correlation_id, header.version).map_err(DispatchError::from)?;
        self.write(frame).await
    }
}

fn failure(error_code: ErrorCode, message: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse { error_code, error_message: Some(message), ..Default::default() }
}
