//! Commands as earlier versions logged them. Never change a line here: existing logs contain these bytes.

use super::*;
use crate::testing::set;

const TOPIC: &str = "00000000-0000-0000-0000-000000000005";

#[test]
fn commands_of_earlier_versions_still_decode() {
    let partition = format!(r#""partition":{{"topic":"{TOPIC}","partition":1}}"#);
    let logged = [
        r#"{"form_cluster":{"cluster":"00000000-0000-0000-0000-000000000001"}}"#.to_string(),
        r#"{"unfence_broker":{"broker":1,"epoch":2}}"#.into(),
        r#"{"fence_broker":{"broker":1,"epoch":2}}"#.into(),
        r#"{"confirm_logs":{"broker":1,"epoch":2,"below":7}}"#.into(),
        format!(
            r#"{{"create_topic":{{"topic":"{TOPIC}","name":"one","partitions":2,"replication_factor":1}}}}"#
        ),
        format!(r#"{{"alter_topic":{{"topic":"{TOPIC}","partitions":3,"set":{{"segment.ms":"7"}}}}}}"#),
        format!(r#"{{"delete_topic":{{"topic":"{TOPIC}"}}}}"#),
        format!(r#"{{"confirm_deletion":{{"broker":1,"epoch":2,"topics":["{TOPIC}"]}}}}"#),
        r#"{"allocate_producer_ids":{"count":1000}}"#.into(),
        format!(
            r#"{{"change_partition":{{{partition},"broker":1,"broker_epoch":2,"leader_epoch":3,"partition_epoch":4,"isr":[[1,2]]}}}}"#
        ),
        format!(
            r#"{{"confirm_durability":{{{partition},"leader_epoch":3,"partition_epoch":4,"durability":"fsync"}}}}"#
        ),
        format!(
            r#"{{"confirm_durability":{{{partition},"replica":1,"leader_epoch":3,"partition_epoch":4,"durability":"fsync"}}}}"#
        ),
        r#"{"begin_shutdown":{"broker":1,"epoch":2}}"#.into(),
        r#"{"report_disk":{"broker":1,"epoch":2,"disk":"full"}}"#.into(),
        r#"{"retire_broker":{"broker":1,"retiring":true}}"#.into(),
        r#"{"remove_broker":{"broker":1}}"#.into(),
        format!(
            r#"{{"resign_leadership":{{{partition},"broker":1,"broker_epoch":2,"leader_epoch":3,"partition_epoch":4}}}}"#
        ),
        format!(
            r#"{{"report_fitness":{{{partition},"broker":1,"broker_epoch":2,"partition_epoch":4,"fitness":"damaged"}}}}"#
        ),
        format!(r#"{{"move_leader":{{{partition},"partition_epoch":4}}}}"#),
        format!(r#"{{"reassign_partition":{{{partition},"partition_epoch":4,"replicas":[2,3]}}}}"#),
        format!(r#"{{"cancel_reassignment":{{{partition},"partition_epoch":4}}}}"#),
        format!(
            r#"{{"report_log_ends":{{"broker":1,"epoch":2,"ends":[{{{partition},"leader_epoch":3,"last_epoch":-1,"end":0,"suspect":false}}]}}}}"#
        ),
        format!(
            r#"{{"elect_unclean":{{{partition},"partition_epoch":4,"replica":2,"accept_data_loss":true}}}}"#
        ),
    ];
    for line in logged {
        let earlier = format!(r#"{{"format":1,"command":{line}}}"#);
        let entry = format!(r#"{{"format":2,"command":{line}}}"#);
        let command = Command::decode(entry.as_bytes()).unwrap_or_else(|error| panic!("{line}: {error}"));
        let earlier = Command::decode_logged(earlier.as_bytes()).expect("still read");
        assert_eq!(earlier, (command.clone(), Rules::First));
        assert_eq!(String::from_utf8_lossy(&command.encode(FeatureLevel::FIRST)), entry);
        if let Command::ReassignPartition { replicas, .. } = &command {
            assert_eq!(replicas, &set(&[2, 3]));
        }
    }
}
