//! The test scenarios. Each is a few related requests, sent in every version that Cairn supports. Scenarios have their
//! own topics and groups and are independent of each other.

mod administration;
mod batches;
mod cluster;
mod commits;
mod consumer_groups;
mod consumer_requests;
mod consuming;
mod coordinators;
mod epochs;
mod group_requests;
mod groups;
mod isolation;
mod later_versions;
mod members;
mod offsets;
mod placement;
mod producers;
mod producing;
mod sessions;
mod settings;
mod share_groups;
mod share_records;
mod topic_ids;
mod topics;
mod transaction_requests;
mod transactions;
mod versions;

use super::side::Side;
use anyhow::Result;
use cairn_proto::kafka::ApiKey;
use cairn_tests::kafka::common_versions;

/// The note recorded for a scenario that could not continue.
pub(crate) const STOPPED: &str = "stopped";

macro_rules! scenes {
    ($side:ident: $($module:ident::$scene:ident),* $(,)?) => {$(
        let name = stringify!($scene).replace('_', " ");
        $side.begin_scenario(&name);
        if !is_filtered_out(&name)
            && let Err(error) = Box::pin($module::$scene($side)).await
        {
            $side.record(STOPPED, [("error".to_owned(), format!("{error:#}"))]);
        }
    )*};
}

/// Returns `KAFKA_ORACLE_ONLY`, a development aid that runs only the scenarios whose names contain it.
pub(crate) fn scenario_filter() -> Option<String> {
    std::env::var("KAFKA_ORACLE_ONLY").ok()
}

fn is_filtered_out(scenario: &str) -> bool {
    scenario_filter().is_some_and(|only| !only.split(',').any(|part| scenario.contains(part)))
}

/// Runs all scenarios, ordered so that the internal group and transaction topics are created late.
pub(crate) async fn run_all(side: &mut Side) -> Result<()> {
    scenes! { side:
        versions::advertised_versions,
        versions::connections,
        cluster::description_of_the_cluster,
        cluster::metadata,
        cluster::making_topics_by_asking,
        topics::creating_topics,
        topics::deleting_topics,
        producing::producing,
        producing::what_is_no_batch,
        producing::without_acknowledgement,
        producing::keys_of_compacted_topics,
        consuming::fetching,
        consuming::fetching_what_is_not_there,
        sessions::fetch_sessions,
        offsets::listing_offsets,
        epochs::leader_epochs,
        settings::describing_settings,
        settings::changing_settings,
        settings::replacing_settings,
        administration::more_partitions,
        administration::deleting_records,
        administration::directories_and_producers,
        placement::electing_leaders,
        placement::moving_partitions,
        placement::pages_of_partitions,
        placement::the_quorum,
        coordinators::finding_coordinators,
        producers::producer_ids,
        producers::sequences,
        members::joining,
        members::rebalancing,
        members::static_members,
        commits::committing,
        commits::committed_offsets,
        groups::describing_and_listing,
        groups::deleting_groups,
        groups::deleting_offsets,
        transactions::transaction_registration,
        transactions::transaction_end,
        transactions::transactional_produce,
        transactions::transaction_fencing,
        transactions::transaction_timeout,
        transactions::transaction_listing,
        isolation::transaction_isolation,
        isolation::transactional_offsets,
        consumer_groups::consumer_group_validation,
        consumer_groups::consumer_group_reconciliation,
        consumer_groups::consumer_group_static_members,
        consumer_groups::consumer_group_patterns,
        consumer_groups::consumer_group_offsets,
        consumer_groups::consumer_group_administration,
        consumer_groups::consumer_group_migration,
        later_versions::config_resources,
        settings::consumer_group_settings,
        topic_ids::topic_ids,
        later_versions::added_fields,
        later_versions::expected_broker,
        later_versions::updating_features,
        later_versions::replica_directories,
        share_groups::share_group_membership,
        share_groups::share_group_offsets,
        share_groups::share_group_settings,
        share_records::share_sessions,
        share_records::share_acknowledgements,
        share_records::share_dead_letters,
    }
    Ok(())
}

/// Returns the nearest of an API's common versions.
fn clamp_version(api: ApiKey, version: i16) -> i16 {
    version.clamp(*common_versions(api).start(), *common_versions(api).end())
}
