//! The `Clients` service: lists the applications that use this broker.

use super::{SMALL_REQUEST_BYTES_MAX, Services, call::rejection_status, service_macro::grpc_service};
use cairn_proto::v1::{
    ListClientsRequest, ListClientsResponse,
    clients_server::{Clients, ClientsServer},
};
use cairn_service::diagnostics::Monitor;
use tonic::{Request, Response, Status};

/// The state of the service.
pub(super) struct ClientsService {
    services: Services,
    monitor: Monitor,
}

/// Creates the service.
pub(super) fn server(services: &Services, monitor: Monitor) -> ClientsServer<ClientsService> {
    ClientsServer::new(ClientsService { services: services.clone(), monitor })
        .max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

grpc_service! {
    impl Clients for ClientsService {
        fn list_clients(ListClientsRequest) -> ListClientsResponse;
    }
}

impl ClientsService {
    async fn list_clients(
        &self,
        request: Request<ListClientsRequest>,
    ) -> Result<Response<ListClientsResponse>, Status> {
        let context = self.services.call_context(&request);
        let topic = Some(request.get_ref().topic.as_str()).filter(|topic| !topic.is_empty());
        let clients = self.monitor.clients(&context, topic);
        clients.map(Response::new).map_err(|rejection| rejection_status(&rejection))
    }
}
