//! The `Batches` service: makes many changes, or describes many topics, in one call.

use super::{
    SMALL_REQUEST_BYTES_MAX, Services,
    admin::description,
    error_code::{CodeAndMessage, ToErrorCode as _},
    group_settings::group_or_other_change,
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_metadata::group_config;
use cairn_proto::v1::{
    self, ErrorCode, TopicDetail,
    batches_server::{Batches, BatchesServer},
};
use cairn_service::{
    Access, ConfigSource, Context, DescribedTopic, TopicError,
    admin::batches::{ChangeReport, ChangeResult},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Batches for Services {
        fn make_changes(v1::MakeChangesRequest) -> v1::MakeChangesResponse;
        fn describe_topics(v1::DescribeTopicsRequest) -> v1::DescribeTopicsResponse;
    }
}

pub(super) fn server(services: &Services) -> BatchesServer<Services> {
    BatchesServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl Services {
    async fn make_changes(
        &self,
        request: Request<v1::MakeChangesRequest>,
    ) -> Result<Response<v1::MakeChangesResponse>, Status> {
        let context = self.call_context(&request);
        let mut response = v1::MakeChangesResponse::default();
        match self.change_results(&context, request.into_inner().changes).await {
            Ok(results) => {
                response.results = results.into_iter().map(change_result).collect();
                response.metadata_index = self.applied_index(&context);
            }
            Err(failure) => (response.error, response.message) = failure,
        }
        Ok(Response::new(response))
    }

    async fn change_results(
        &self,
        context: &Context,
        changes: Vec<v1::GroupOrOtherChange>,
    ) -> Result<Vec<ChangeResult>, CodeAndMessage> {
        // The service ignores the reset of a group's unknown setting, as Kafka does. Here that would hide a typing error.
        for name in changes.iter().flat_map(|change| &change.group).flat_map(|group| &group.reset) {
            group_config::setting(name)
                .map_err(|error| (i32::from(ErrorCode::InvalidConfig), error.to_string()))?;
        }
        let changes = changes.into_iter().map(group_or_other_change).collect::<Result<_, _>>()?;
        self.broker.admin().make_changes(context, changes).await.map_err(|error| error.code_and_message())
    }

    async fn describe_topics(
        &self,
        request: Request<v1::DescribeTopicsRequest>,
    ) -> Result<Response<v1::DescribeTopicsResponse>, Status> {
        let context = self.call_context(&request);
        let detail = request.get_ref().detail();
        let with_partitions = detail != TopicDetail::OwnSettings;
        let names = &request.get_ref().names;
        let mut response = v1::DescribeTopicsResponse::default();
        match self.broker.admin().describe_topics(&context, names, with_partitions).await {
            Ok(topics) => response.topics.extend(topics.into_iter().map(|described| {
                let encoded = described.and_then(|topic| self.description_with(&context, &topic, detail));
                encoded.unwrap_or_else(|error| {
                    let (error, message) = error.code_and_message();
                    v1::DescribeTopicResponse { error, message, ..Default::default() }
                })
            })),
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }

    fn description_with(
        &self,
        context: &Context,
        described: &DescribedTopic,
        detail: TopicDetail,
    ) -> Result<v1::DescribeTopicResponse, TopicError> {
        let topic = &described.topic;
        let access = Access::topic(Operation::DescribeConfigs, &topic.name);
        let has_settings = match detail {
            TopicDetail::All => self.broker.security().permissions(&context.principal).allows(access),
            TopicDetail::Partitions => false,
            TopicDetail::OwnSettings => {
                self.broker.admission().admit(context, access)?;
                !topic.configs.is_empty()
            }
        };
        let mut configs = if has_settings { self.broker.admin().topic_configs(topic) } else { Vec::new() };
        configs.retain(|config| detail == TopicDetail::All || config.source() == ConfigSource::Topic);
        configs.iter_mut().for_each(|config| config.documentation = "");
        Ok(description(described, &configs))
    }
}

fn change_result(result: ChangeResult) -> v1::ChangeResult {
    let mut encoded = v1::ChangeResult::default();
    match result {
        Ok(ChangeReport::Created(created)) => {
            encoded.topic_id = created.topic.as_bytes().to_vec().into();
            encoded.partitions = created.partitions;
            encoded.replication_factor = created.replication_factor;
        }
        Ok(ChangeReport::Notes(notes)) => encoded.message = notes.join("\n"),
        Err(error) => (encoded.error, encoded.message) = error.code_and_message(),
    }
    encoded
}
