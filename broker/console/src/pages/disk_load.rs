//! The part of a broker's page that shows the load on its disks, and the topics and clients that cause it.

use super::{
    format::{NONE, number, topic_link},
    layout::{Tone, badge},
    listing::{
        Column::{Extra, Number, Text},
        table,
    },
};
use crate::{caller::Caller, methods::GET_DISK_ACTIVITY, problem::Result};
use cairn_proto::v1::{ClientActivity, DirectoryActivity, DiskActivity, DiskActivityRequest, DiskLimit};
use cairn_values::format::bytes;
use maud::{Html, html};

/// Returns `None` if the broker does not respond.
pub(super) async fn fetch(caller: &Caller, broker: u32) -> Result<Option<DiskActivity>> {
    let mut gathered = caller.gather(GET_DISK_ACTIVITY, vec![(broker, DiskActivityRequest {})]).await?;
    Ok(gathered.responses.pop().map(|(_, activity)| activity))
}

pub(super) fn section(activity: Option<&DiskActivity>) -> Html {
    html! {
        h2 { "Disk load " span.muted { "last ten seconds" } }
        @if let Some(activity) = activity {
            div.card { (directories(&activity.directories)) }
            @if activity.directories.iter().any(|directory| !directory.topics.is_empty()) {
                h2 { "Heaviest topics on disk" }
                div.card { (topics(&activity.directories)) }
            }
            @if !activity.clients.is_empty() {
                h2 { "Heaviest clients" }
                div.card { (clients(&activity.clients)) }
            }
        } @else {
            div.card { p.state { "Unknown: the broker did not report the load on its disks." } }
        }
    }
}

fn rate(bytes_per_second: u64) -> String {
    format!("{}/s", bytes(bytes_per_second))
}

fn saturation(directory: &DirectoryActivity) -> Option<&'static str> {
    match directory.saturated_by() {
        DiskLimit::Bytes => Some("saturated by bytes"),
        DiskLimit::Operations => Some("saturated by operations"),
        _ => None,
    }
}

fn directories(directories: &[DirectoryActivity]) -> Html {
    let rows = html! {
        @for directory in directories { tr {
            td.wide {
                code { (directory.path) }
                @if let Some(text) = saturation(directory) { " " (badge(Tone::Warning, text)) }
            }
            td.number { (directory.busy_percent) "%" }
            td.number { (rate(directory.bytes_per_second)) }
            td.number.extra { (number(directory.operations_per_second)) }
            td.number.extra { (number(directory.commit_us.div_ceil(1000))) " ms" }
        } }
    };
    let columns = [
        Text("Path"),
        Number("Busy"),
        Number("Throughput"),
        Extra(&Number("Operations/s")),
        Extra(&Number("Commit time")),
    ];
    table("Disk load", &columns, rows)
}

fn topics(directories: &[DirectoryActivity]) -> Html {
    let has_several = directories.len() > 1;
    let rows = html! {
        @for directory in directories { @for topic in &directory.topics { tr {
            td.wide {
                @if topic.name.is_empty() { span.muted { "A topic that you may not see" } } @else { (topic_link(&topic.name)) }
                @if has_several { p.muted { (directory.path) } }
            }
            td.number data-label="As leader" { (rate(topic.produced_bytes_per_second)) }
            td.number data-label="As follower" { (rate(topic.replicated_bytes_per_second)) }
            td.number data-label="Read" { (rate(topic.read_bytes_per_second)) }
            td.number.extra { (number(topic.accesses_per_second)) }
            td.number.extra { (number(topic.partitions)) }
        } } }
    };
    let columns = [
        Text("Topic"),
        Number("As leader"),
        Number("As follower"),
        Number("Read"),
        Extra(&Number("Accesses/s")),
        Extra(&Number("Active partitions")),
    ];
    table("Heaviest topics on disk", &columns, rows)
}

fn clients(clients: &[ClientActivity]) -> Html {
    let rows = html! {
        @for client in clients { tr {
            td.wide {
                @if client.client_id.is_empty() { (NONE) } @else { code { (client.client_id) } }
                p.muted { (client.principal) }
            }
            td.number { (rate(client.produced_bytes_per_second)) }
            td.number { (rate(client.read_bytes_per_second)) }
            td.number.extra { (number(client.requests_per_second)) }
        } }
    };
    let columns = [Text("Client"), Number("Sent"), Number("Read from disk"), Extra(&Number("Requests/s"))];
    table("Heaviest clients", &columns, rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::v1::TopicActivity;

    #[test]
    fn section_shows_the_limit_escapes_clients_and_links_no_hidden_topic() {
        let mut directory = DirectoryActivity::default();
        directory.set_saturated_by(DiskLimit::Operations);
        directory.topics.push(TopicActivity::default());
        let client = ClientActivity { client_id: "<script>".into(), ..Default::default() };
        let mut activity = DiskActivity::default();
        activity.directories.push(directory);
        activity.clients.push(client);
        let page = section(Some(&activity)).into_string();
        for expected in ["saturated by operations", "&lt;script&gt;", "A topic that you may not see"] {
            assert!(page.contains(expected), "{expected} is not in {page}");
        }
        assert!(!page.contains("href"), "{page}");
    }
}
