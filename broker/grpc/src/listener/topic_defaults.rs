//! The `TopicDefaults` service: describes and changes the cluster-wide defaults of topic settings.

use super::{
    Services,
    error_code::{ToErrorCode as _, success},
    service_macro::grpc_service,
};
use cairn_proto::v1::{self, TopicDefaultSource, topic_defaults_server::TopicDefaults};
use cairn_service::{ConfigChange, ConfigChanges, ConfigSource, Consent, DescribedConfig};
use tonic::{Request, Response, Status};

grpc_service! {
    impl TopicDefaults for Services {
        fn describe_topic_defaults(v1::DescribeTopicDefaultsRequest) -> v1::DescribeTopicDefaultsResponse;
        fn alter_topic_defaults(v1::AlterTopicDefaultsRequest) -> v1::AlterTopicDefaultsResponse;
    }
}

impl Services {
    async fn describe_topic_defaults(
        &self,
        request: Request<v1::DescribeTopicDefaultsRequest>,
    ) -> Result<Response<v1::DescribeTopicDefaultsResponse>, Status> {
        let context = self.call_context(&request);
        let mut response = v1::DescribeTopicDefaultsResponse::default();
        match self.broker.admin().describe_topic_defaults(&context) {
            Ok(described) => {
                response.defaults = described.defaults.iter().map(topic_default).collect();
                response.pending = described.pending;
            }
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }

    async fn alter_topic_defaults(
        &self,
        request: Request<v1::AlterTopicDefaultsRequest>,
    ) -> Result<Response<v1::AlterTopicDefaultsResponse>, Status> {
        let context = self.call_context(&request);
        let changes = default_changes(request.into_inner());
        let altered =
            self.broker.admin().alter_topic_defaults(&context, changes, Consent::Withheld, false).await;
        let (error, message) = altered.map_or_else(|error| error.code_and_message(), |_| success());
        Ok(Response::new(v1::AlterTopicDefaultsResponse { error, message }))
    }
}

pub(super) fn default_changes(request: v1::AlterTopicDefaultsRequest) -> ConfigChanges {
    let set = request.set.into_iter().map(|(name, value)| (name, ConfigChange::Set(value)));
    let reset = request.reset.into_iter().map(|name| (name, ConfigChange::Reset));
    ConfigChanges::Incremental(set.chain(reset).collect())
}

fn topic_default(entry: &(&'static str, DescribedConfig)) -> v1::TopicDefault {
    let (setting, described) = entry;
    let source = match described.source() {
        ConfigSource::Topic | ConfigSource::Group | ConfigSource::BrokerAtRunTime | ConfigSource::Cluster => {
            TopicDefaultSource::Cluster
        }
        ConfigSource::Broker => TopicDefaultSource::Configuration,
        ConfigSource::Default => TopicDefaultSource::BuiltIn,
    };
    v1::TopicDefault {
        name: (*setting).to_owned(),
        broker_name: described.name.to_owned(),
        value: described.value().to_owned(),
        source: source.into(),
        built_in_value: described.default_value().to_owned(),
        documentation: described.documentation.to_owned(),
    }
}
