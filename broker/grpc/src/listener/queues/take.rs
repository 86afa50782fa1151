//! The `Take` call: checks the request, and decodes the batches that this broker acquires for it.

use super::{Failure, Handler, RECORDS_MAX, deliver::Page};
use crate::listener::convert::{invalid, saturating_u32};
use cairn_base::ids::TopicPartition;
use cairn_proto::v1;
use cairn_service::{
    Context,
    leaders::TakePage,
    queues::{Delivered, FetchLimits, Locks, QueueSession},
};
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

pub(super) async fn run(
    handler: &Handler,
    context: &Context,
    mut request: v1::TakeRequest,
) -> Result<v1::TakeResponse, Failure> {
    let broker = handler.broker();
    let call = broker.leaders().start_call(context)?;
    // This checks the permission, also on a broker that leads none of the partitions.
    broker.queues().queue_session(context, &request.group, Locks::Detached)?;
    broker.admission().check_item_count(request.topics.len())?;
    if request.topics.is_empty() {
        return Err(invalid("topics", "empty", "at least one name").into());
    }
    if request.max_records > saturating_u32(RECORDS_MAX) {
        return Err(invalid("max_records", request.max_records, "at most 10,000").into());
    }
    request.max_records = request.max_records.max(1);
    request.topics = Vec::from_iter(BTreeSet::from_iter(request.topics));
    let new_page = |records_max: u32| {
        let page = Page::new(handler, context, usize::try_from(records_max).unwrap_or(RECORDS_MAX));
        CallPage { handler, context, page }
    };
    Ok(call.take(&request, new_page).await?)
}

/// A page with the call that it belongs to.
struct CallPage<'a> {
    handler: &'a Handler,
    context: &'a Context,
    page: Page,
}

impl TakePage for CallPage<'_> {
    fn limits(&self) -> FetchLimits {
        self.page.limits()
    }

    fn add<'a>(
        &'a mut self,
        session: &'a QueueSession,
        topic: &'a str,
        partition: TopicPartition,
        delivered: Delivered,
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.page.add(self.handler, self.context, session, topic, partition, delivered))
    }

    fn records(&mut self) -> &mut Vec<v1::QueueRecord> {
        &mut self.page.records
    }
}
