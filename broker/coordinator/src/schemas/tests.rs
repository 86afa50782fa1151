//! The registry's rules and its reader, on a log in memory and with the real allocator of ids.

mod contexts;
mod contracts;
mod model;
mod rules;

use super::{
    reader::{Leadership, Reader},
    *,
};
use crate::batch::{Record, build_batch};
use bytes::Bytes;
use cairn_base::{
    ids::{LeaderEpoch, Offset},
    levels::FeatureLevel,
};
use cairn_metadata::{
    Outcome,
    testing::{Cluster, partition},
};
use cairn_record::BatchOptions;
use cairn_replication::{AbortedTransaction, Read, ReadRequest};
use std::collections::{BTreeMap, BTreeSet};

/// Texts that differ only in case mean the same, and compatible texts have the same first letter.
struct FirstLetter(Schema);

impl Checker for FirstLetter {
    fn is_same(&mut self, stored: &Version) -> bool {
        stored.schema.text.eq_ignore_ascii_case(&self.0.text) && stored.schema.references == self.0.references
    }

    fn check(&mut self, _: Level, earlier: &[&Version]) -> Result<(), RegistryError> {
        let is_compatible = earlier.iter().all(|old| old.schema.text[..1] == self.0.text[..1]);
        is_compatible.then_some(()).ok_or(RegistryError::Rejected { code: 40901, message: String::new() })
    }
}

fn new_version(subject: &str, text: &str, reference: Option<(&str, i32)>) -> NewVersion {
    let reference =
        reference.map(|(subject, version)| Reference { name: "r".into(), subject: subject.into(), version });
    let references = Vec::from_iter(reference);
    let schema =
        Schema { format: "AVRO".into(), text: text.into(), references, contract: Contract::default() };
    NewVersion {
        subject: subject.into(),
        schema,
        id: None,
        version: None,
        guid: None,
        is_verbatim: false,
        deleted: false,
    }
}

fn register(snapshot: &Snapshot, new: &NewVersion) -> Result<Plan, RegistryError> {
    snapshot.register(new.clone(), &mut FirstLetter(new.schema.clone()))
}

struct Fixture {
    cluster: Cluster,
    /// Each record by its offset, with a transactional batch of producer 1 that holds only this record.
    log: BTreeMap<i64, (Record, Bytes)>,
    end: i64,
    aborted: Vec<AbortedTransaction>,
    reader: Reader,
}

impl Fixture {
    fn new() -> Self {
        let mut cluster = Cluster::formed();
        cluster.state.feature_level = FeatureLevel::LATEST;
        let reader =
            Reader::new(Leadership { partition: partition(1, 0), epoch: LeaderEpoch(0), is_external: false });
        Self { cluster, log: BTreeMap::new(), end: 0, aborted: Vec::new(), reader }
    }

    fn append(&mut self, record: Record) {
        let options = BatchOptions {
            producer_id: 1,
            producer_epoch: 0,
            base_sequence: 0,
            transactional: true,
            ..BatchOptions::default()
        };
        let mut batch = build_batch(std::slice::from_ref(&record), options, 0).unwrap().to_vec();
        batch[..8].copy_from_slice(&self.end.to_be_bytes());
        self.log.insert(self.end, (record, batch.into()));
        self.end += 1;
    }

    /// Keeps the last record of each key below `end`, unless it is a tombstone.
    fn compact(&mut self, end: i64) {
        let mut seen = BTreeSet::new();
        for offset in (0..end).rev() {
            let is_obsolete =
                |(record, _): &(Record, _)| !seen.insert(record.key.clone()) || record.value.is_none();
            if self.log.get(&offset).is_some_and(is_obsolete) {
                self.log.remove(&offset);
            }
        }
    }

    fn fetch(&self, request: &ReadRequest) -> Read {
        let next = self.log.range(request.offset.get()..).next();
        Read {
            batches: next.map(|(_, (_, batch))| batch.clone()).unwrap_or_default(),
            next_offset: next.map_or(request.offset, |(offset, _)| Offset(offset + 1)),
            high_watermark: Offset(self.end),
            last_stable_offset: Offset(self.end),
            aborted: self.aborted.clone(),
            log_start: Offset::ZERO,
            leader_epoch: LeaderEpoch(0),
            arrival: None,
        }
    }

    fn read(&mut self) -> Snapshot {
        self.reader = self.reader.clone().catch_up(&|request| Ok(self.fetch(request))).unwrap();
        self.reader.snapshot.clone()
    }

    fn reload(&mut self) -> Snapshot {
        self.reader = Reader::new(self.reader.leadership);
        self.read()
    }

    fn allocate(&mut self, plan: &mut Plan) {
        if let Some(command) = plan.id_command.take() {
            let Ok(Outcome::SchemaId { id }) = self.cluster.apply(command) else { panic!("no id") };
            plan.set_id(id);
        }
    }

    /// Commits a plan. Returns the number and id of each of its versions, or the error code.
    fn write(
        &mut self,
        plan: impl FnOnce(&Snapshot) -> Result<Plan, RegistryError>,
    ) -> Result<Vec<(i32, i32)>, u32> {
        let snapshot = self.read();
        let mut plan = plan(&snapshot).map_err(|error| error.code())?;
        self.allocate(&mut plan);
        plan.records(&snapshot).into_iter().for_each(|record| self.append(record));
        Ok(plan.versions().iter().map(|version| (version.version, version.id)).collect())
    }

    fn register(&mut self, subject: &str, text: &str, id: Option<i32>) -> Result<(i32, i32), u32> {
        let new = NewVersion { id, ..new_version(subject, text, None) };
        self.write(|state| register(state, &new)).map(|versions| versions[0])
    }

    fn append_json(&mut self, key: &str, value: &str) {
        self.append(Record { key: key.to_owned().into(), value: Some(value.to_owned().into()) });
    }

    /// Appends version 1 with its key's fields in another order than ours, and an unknown field in its value.
    fn append_foreign(&mut self, subject: &str, id: i32) {
        self.append_json(
            &format!(r#"{{"subject": "{subject}", "version": 1, "magic": 1, "keytype": "SCHEMA"}}"#),
            &format!(r#"{{"subject":"{subject}","version":1,"id":{id},"schema":"A{id}","references":null,"owner":[7]}}"#),
        );
    }
}
