//! Opens a connection: everything that precedes the first request of a logged-in client.

use super::Connection;
use crate::{
    Shared, call::DispatchError, close_reason::CloseReason, dispatch::Request, frame_reader::ReceivedFrame,
};
use cairn_service::{AdmissionError, accept::ConnectionSlot, security::Client, socket::accept_client};
use std::{sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};

/// How long a connection stays open after a failed login. Some clients drop an error response that arrives together with the close.
const FAILED_LOGIN_LINGER: Duration = Duration::from_millis(500);

impl Connection {
    /// Runs the TLS handshake, waits for the client's first bytes, and runs the login.
    pub(super) async fn open(
        shared: &Arc<Shared>,
        stream: TcpStream,
        client: Arc<Client>,
        slot: &mut ConnectionSlot,
    ) -> Result<Box<Self>, CloseReason> {
        let first_bytes = async {
            let stream = accept_client(stream, &client, shared.broker.security()).await?;
            let mut connection = Box::new(Self::new(Arc::clone(shared), stream, Arc::clone(&client)));
            connection.frames.await_bytes(&mut connection.stream).await?;
            Ok::<_, CloseReason>(connection)
        };
        let open = async {
            let mut connection = tokio::select! {
                biased;
                connection = first_bytes => connection?,
                () = slot.evicted() => return Err(CloseReason::Evicted),
            };
            slot.mark_active();
            while client.session().is_none() {
                let request = connection.next_login_request().await?;
                let handled = match connection.start(request)? {
                    Some(rest) => rest.await,
                    None => Ok(()),
                };
                if let Err(CloseReason::Login(_)) = handled {
                    let _ =
                        timeout(FAILED_LOGIN_LINGER, connection.frames.disconnected(&mut connection.stream))
                            .await;
                }
                handled?;
            }
            Ok(connection)
        };
        tokio::select! {
            biased;
            opened = open => opened,
            () = client.login_overdue(shared.options.connections.handshake_timeout) => Err(CloseReason::LoginOverdue),
            () = shared.broker.admission().draining().cancelled() => Err(DispatchError::from(AdmissionError::ShuttingDown).into()),
        }
    }

    pub(crate) async fn next_login_request(&mut self) -> Result<Request, CloseReason> {
        let bytes = self
            .frames
            .next_of_login(&mut self.stream, &self.client)
            .await?
            .ok_or(CloseReason::Disconnected)?;
        self.decode(ReceivedFrame { bytes, memory: None })
    }
}
