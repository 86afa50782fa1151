//! `AlterReplicaLogDirs` on a broker with two data directories.

use super::batch;
use anyhow::{Result, bail};
use cairn_proto::kafka::{
    ErrorCode, ResponseBody,
    alter_replica_log_dirs::{AlterReplicaLogDirsRequest, LogDir, LogDirTopic},
    describe_log_dirs::DescribeLogDirsRequest,
};
use cairn_tests::{fixture::stop_cleanly, kafka::KafkaConnection};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_directory_that_holds_a_replica_is_confirmed() -> Result<()> {
    let fixture = crate::fixture()?;
    let extra = fixture.path().join("extra");
    std::fs::create_dir(&extra)?;
    let command = fixture.small_broker().argument(format!("--extra-data-dirs={}", extra.display()));
    let broker = block_in_place(|| command.expecting_warning("rejected a request to move t/0").start())?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    kafka.create_topic("t", 1).await?;
    kafka.produce(12, "t", batch(&[b"value"])?).await?;
    let before = kafka.call(3, &DescribeLogDirsRequest::default()).await?;
    assert_eq!(before.results.len(), 2);
    for directory in &before.results {
        let topics = vec![LogDirTopic { name: "t".into(), partitions: vec![0] }];
        let dirs = vec![LogDir { path: directory.log_dir.clone(), topics }];
        let response = kafka.call_any(2, AlterReplicaLogDirsRequest { dirs }).await?;
        let ResponseBody::AlterReplicaLogDirs(altered) = &response else { bail!("{response:?}") };
        let expected =
            if directory.topics.is_empty() { ErrorCode::POLICY_VIOLATION } else { ErrorCode::NONE };
        assert_eq!(altered.results[0].partitions[0].error_code, expected);
    }
    assert_eq!(kafka.call(3, &DescribeLogDirsRequest::default()).await?, before);
    drop(kafka);
    block_in_place(|| stop_cleanly(broker))
}
