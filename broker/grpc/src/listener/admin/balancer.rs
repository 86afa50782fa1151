//! The `Balancer` service: the balancer's settings, rebalances, and decommissioning.

use crate::listener::{Services, error_code::ToErrorCode as _, service_macro::grpc_service};
use cairn_balancer::{BrokerChange, Move, Usage};
use cairn_base::ids::{BrokerId, MetadataIndex, PartitionIndex};
use cairn_proto::v1::{self, balancer_server::Balancer};
use cairn_service::{
    TopicError,
    admin::balancer::{BalancerStatus, NamedPlan},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Balancer for Services {
        fn describe_balancer(v1::DescribeBalancerRequest) -> v1::DescribeBalancerResponse;
        fn alter_balancer(v1::AlterBalancerRequest) -> v1::BalancerChangeResponse;
        fn plan_rebalance(v1::PlanRebalanceRequest) -> v1::PlanRebalanceResponse;
        fn rebalance(v1::RebalanceRequest) -> v1::BalancerChangeResponse;
        fn decommission_broker(v1::DecommissionBrokerRequest) -> v1::BalancerChangeResponse;
    }
}

impl Services {
    async fn describe_balancer(
        &self,
        request: Request<v1::DescribeBalancerRequest>,
    ) -> Result<Response<v1::DescribeBalancerResponse>, Status> {
        let response = match self.broker.admin().describe_balancer(&self.call_context(&request)).await {
            Ok(BalancerStatus { image, progress, paused }) => v1::DescribeBalancerResponse {
                metadata_index: image.index.get(),
                continuous: image.balancer.is_continuous(image.cluster),
                broker_bytes_per_second: image.balancer.broker_bytes_per_second(),
                rebalancing: image.balancer.rebalance.is_some(),
                cancelled: image.balancer.cancelled,
                paused: paused.unwrap_or_default(),
                moves_planned: progress.moves.planned,
                moves_done: progress.moves.done,
                recommended_brokers: progress.recommended_brokers,
                ..Default::default()
            },
            Err(rejection) => {
                let (error, message) = rejection.code_and_message();
                v1::DescribeBalancerResponse { error, message, ..Default::default() }
            }
        };
        Ok(Response::new(response))
    }

    async fn alter_balancer(
        &self,
        request: Request<v1::AlterBalancerRequest>,
    ) -> Result<Response<v1::BalancerChangeResponse>, Status> {
        let context = self.call_context(&request);
        let v1::AlterBalancerRequest { continuous, broker_bytes_per_second } = request.into_inner();
        Ok(change_response(
            self.broker.admin().alter_balancer(&context, continuous, broker_bytes_per_second).await,
        ))
    }

    async fn plan_rebalance(
        &self,
        request: Request<v1::PlanRebalanceRequest>,
    ) -> Result<Response<v1::PlanRebalanceResponse>, Status> {
        let response = match self.broker.admin().plan_rebalance(&self.call_context(&request)).await {
            Ok(Ok(plan)) => plan_response(plan),
            Ok(Err(paused)) => v1::PlanRebalanceResponse { paused, ..Default::default() },
            Err(rejection) => {
                let (error, message) = rejection.code_and_message();
                v1::PlanRebalanceResponse { error, message, ..Default::default() }
            }
        };
        Ok(Response::new(response))
    }

    async fn rebalance(
        &self,
        request: Request<v1::RebalanceRequest>,
    ) -> Result<Response<v1::BalancerChangeResponse>, Status> {
        let context = self.call_context(&request);
        Ok(change_response(self.broker.admin().rebalance(&context, request.get_ref().cancel).await))
    }

    async fn decommission_broker(
        &self,
        request: Request<v1::DecommissionBrokerRequest>,
    ) -> Result<Response<v1::BalancerChangeResponse>, Status> {
        let context = self.call_context(&request);
        let broker = BrokerId(request.get_ref().broker_id);
        Ok(change_response(self.broker.admin().decommission_broker(&context, broker).await))
    }
}

fn change_response(result: Result<MetadataIndex, TopicError>) -> Response<v1::BalancerChangeResponse> {
    Response::new(match result {
        Ok(index) => v1::BalancerChangeResponse { metadata_index: index.get(), ..Default::default() },
        Err(failure) => {
            let (error, message) = failure.code_and_message();
            v1::BalancerChangeResponse { error, message, metadata_index: 0 }
        }
    })
}

fn plan_response(NamedPlan { plan, names }: NamedPlan) -> v1::PlanRebalanceResponse {
    let usage = |Usage { disk_bytes, bytes_per_second, replicas, leaders }| {
        Some(v1::BrokerUsage { disk_bytes, bytes_per_second, replicas, leaders })
    };
    let broker = |BrokerChange { broker, before, after }| v1::PlannedBroker {
        broker_id: broker,
        before: usage(before),
        after: usage(after),
    };
    let named =
        |(Move { from, to, copy_bytes, .. }, (topic, partition)): (Move, (String, PartitionIndex))| {
            v1::PlannedMove { topic, partition: partition.get(), from, to, copy_bytes }
        };
    v1::PlanRebalanceResponse {
        move_count: plan.moves.len() as u64,
        copy_bytes: plan.moves.iter().map(|planned| planned.copy_bytes).fold(0, u64::saturating_add),
        brokers: plan.brokers.into_iter().map(broker).collect(),
        moves: plan.moves.into_iter().zip(names).map(named).collect(),
        ..Default::default()
    }
}
