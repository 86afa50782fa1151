//! The `Telemetry` service: this broker's event timeline and log level.

use crate::listener::{Services, call::rejection_status, service_macro::grpc_service};
use cairn_access::Operation;
use cairn_proto::v1::{self, telemetry_server::Telemetry};
use cairn_service::{Access, admin::audit::Audit};
use cairn_telemetry::{
    timeline::{self, Cursor, Event},
    tracing::{self, LogLevel, LogLevelError},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Telemetry for Services {
        fn list_events(v1::ListEventsRequest) -> v1::ListEventsResponse;
        fn get_log_level(v1::GetLogLevelRequest) -> v1::LogLevelResponse;
        fn set_log_level(v1::SetLogLevelRequest) -> v1::LogLevelResponse;
    }
}

impl Services {
    async fn list_events(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        self.admit_telemetry(&request, Operation::Describe)?;
        let v1::ListEventsRequest { since_ms, after, limit } = request.into_inner();
        let v1::EventCursor { incarnation, position } = after.unwrap_or_default();
        let Some(timeline) = timeline::current() else {
            return Ok(Response::new(Default::default()));
        };
        // Decoding a full timeline takes too long for an async worker.
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let list = move || timeline.list(since_ms, Cursor { incarnation, position }, limit);
        let listed = tokio::task::spawn_blocking(list);
        let (events, Cursor { incarnation, position }) =
            listed.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::ListEventsResponse {
            events: events.into_iter().map(event_message).collect(),
            next: Some(v1::EventCursor { incarnation, position }),
        }))
    }

    async fn get_log_level(
        &self,
        request: Request<v1::GetLogLevelRequest>,
    ) -> Result<Response<v1::LogLevelResponse>, Status> {
        self.admit_telemetry(&request, Operation::DescribeConfigs)?;
        level_response(tracing::level())
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::LogLevelResponse>, Status> {
        self.admit_telemetry(&request, Operation::AlterConfigs)?;
        let level = Some(request.get_ref().level.as_str()).filter(|level| !level.is_empty());
        let audit = Audit::begin("set_log_level").broker(self.broker.id());
        let result = tracing::set_level(level);
        match &result {
            Ok(level) => audit.detail(&level.current).finish(&result),
            Err(_) => audit.finish(&result),
        }
        level_response(result)
    }
}

impl Services {
    fn admit_telemetry<T>(&self, request: &Request<T>, operation: Operation) -> Result<(), Status> {
        let admitted = self.broker.admission().admit(&self.call_context(request), Access::cluster(operation));
        admitted.map(drop).map_err(|rejection| rejection_status(&rejection))
    }
}

fn event_message(event: Event) -> v1::Event {
    let Event { time_ms, level, kind, message, fields } = event;
    v1::Event { time_ms, level, kind, message, fields: fields.into_iter().collect() }
}

fn level_response(level: Result<LogLevel, LogLevelError>) -> Result<Response<v1::LogLevelResponse>, Status> {
    match level {
        Ok(LogLevel { current, configured }) => {
            Ok(Response::new(v1::LogLevelResponse { level: current, configured }))
        }
        Err(error @ LogLevelError::Invalid(_)) => Err(Status::invalid_argument(error.to_string())),
        Err(error @ LogLevelError::Unmanaged) => Err(Status::failed_precondition(error.to_string())),
    }
}
