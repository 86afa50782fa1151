//! The records of share groups in the offsets topic, in the notation of [`crate::record`]. Kafka has no such keys, and its
//! tools skip them.
//!
//! ```text
//! group   key    1001 (2), group, null string
//!         value  0 (2), group epoch (4)
//! member  key    1001 (2), group, member id
//!         value  0 (2), rack?, client id, host, count (4), each: topic
//! state   key    1002 (2), group, topic id (16), partition (4)
//!         value  0 (2), leader epoch (4), token or 0 (8), sequence (8), snapshot (see `delivery::Snapshot`)
//! started key    1003 (2), group, topic id (16)
//!         value  0 (2)
//! update  key    1004 (2), group, topic id (16), partition (4); from feature level 6
//!         value  0 (2), token (8), sequence (8), update (see `delivery::Update`)
//! ```

use super::{
    DurableState, ShareProfile, StateUpdate, Token,
    delivery::{Snapshot, Update},
};
use crate::{
    batch::Record,
    record::{
        RecordError, put_length, put_optional, put_text, take_i16, take_i32, take_i64, take_optional,
        take_text,
    },
};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use cairn_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::sync::Arc;
use uuid::Uuid;

const MEMBERSHIP_KEY: i16 = 1001;
const STATE_KEY: i16 = 1002;
const STARTED_KEY: i16 = 1003;
const UPDATE_KEY: i16 = 1004;
const VALUE_VERSION: i16 = 0;

/// One record of a share group, without the group's name. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShareRecord {
    /// The group exists, and has this epoch.
    Group(Option<i32>),
    /// A member, by its id.
    Member(Arc<str>, Option<Arc<ShareProfile>>),
    /// A partition's state.
    State(TopicPartition, Option<DurableState>),
    /// The changes since the partition's preceding state record. A later state record supersedes them.
    Update(TopicPartition, Option<Arc<StateUpdate>>),
    /// The group's start in a topic is decided. A partition without a state starts at its beginning.
    Started(TopicId, Option<()>),
}

impl ShareRecord {
    pub(crate) fn encode(&self, group: &str) -> Record {
        let mut key = BytesMut::new();
        let mut value = BytesMut::new();
        key.put_i16(match self {
            Self::Group(_) | Self::Member(..) => MEMBERSHIP_KEY,
            Self::State(..) => STATE_KEY,
            Self::Update(..) => UPDATE_KEY,
            Self::Started(..) => STARTED_KEY,
        });
        put_text(&mut key, group);
        value.put_i16(VALUE_VERSION);
        let has_value = match self {
            Self::Group(epoch) => {
                put_optional(&mut key, None);
                epoch.map(|epoch| value.put_i32(epoch))
            }
            Self::Member(id, profile) => {
                put_text(&mut key, id);
                profile.as_ref().map(|profile| put_profile(&mut value, profile))
            }
            Self::State(partition, state) => {
                put_partition(&mut key, *partition);
                state.as_ref().map(|state| put_state(&mut value, state))
            }
            Self::Update(partition, update) => {
                put_partition(&mut key, *partition);
                update.as_ref().map(|update| put_update(&mut value, update))
            }
            Self::Started(topic, started) => {
                key.put_slice(topic.0.as_bytes());
                *started
            }
        };
        Record { key: key.freeze(), value: has_value.map(|()| value.freeze()) }
    }

    /// Returns the group's name and the record, or `None` if the key is of another type.
    ///
    /// # Errors
    /// The record has an unsupported version, or is truncated or malformed.
    pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Option<(String, Self)>, RecordError> {
        let mut key = key.clone();
        let kind @ (MEMBERSHIP_KEY | STATE_KEY | STARTED_KEY | UPDATE_KEY) = take_i16(&mut key)? else {
            return Ok(None);
        };
        let group = take_text(&mut key)?;
        let mut value = value.cloned();
        if value.as_mut().map(take_i16).transpose()?.is_some_and(|version| version != VALUE_VERSION) {
            return Err(RecordError("unsupported share group version"));
        }
        let value = value.as_mut();
        let record = if kind == STATE_KEY {
            Self::State(take_partition(&mut key)?, value.map(take_state).transpose()?)
        } else if kind == UPDATE_KEY {
            Self::Update(take_partition(&mut key)?, value.map(take_update).transpose()?.map(Arc::new))
        } else if kind == STARTED_KEY {
            Self::Started(take_topic(&mut key)?, value.map(drop))
        } else if let Some(id) = take_optional(&mut key)? {
            Self::Member(id.into(), value.map(take_profile).transpose()?.map(Arc::new))
        } else {
            Self::Group(value.map(take_i32).transpose()?)
        };
        Ok(Some((group, record)))
    }
}

/// Decodes a partition's record into the group, the partition and the state. An update is applied to the state that `earlier`
/// returns. Returns `None` for an update that does not apply, and for any other record.
pub fn decode_state_record(
    key: &Bytes,
    value: Option<&Bytes>,
    earlier: impl FnOnce(&str, TopicPartition) -> Option<DurableState>,
) -> Option<(String, TopicPartition, Option<DurableState>)> {
    match ShareRecord::decode(key, value).ok()?? {
        (group, ShareRecord::State(partition, state)) => Some((group, partition, state)),
        (group, ShareRecord::Update(partition, Some(update))) => {
            let state = earlier(&group, partition)?.updated(&update)?;
            Some((group, partition, Some(state)))
        }
        _ => None,
    }
}

/// Returns what a restored cluster gets in place of a record. `None` for a member, and for a record of another type.
pub(crate) fn restored_record(
    key: &Bytes,
    value: Option<&Bytes>,
    restored_end: impl Fn(TopicPartition) -> Offset,
) -> Option<Record> {
    let (group, record) = ShareRecord::decode(key, value).ok()??;
    let restored = match record {
        ShareRecord::Group(_) | ShareRecord::Started(..) => record,
        ShareRecord::Member(..) => return None,
        ShareRecord::State(partition, state) => {
            ShareRecord::State(partition, state.map(|state| state.restored(restored_end(partition))))
        }
        ShareRecord::Update(partition, update) => ShareRecord::Update(
            partition,
            update.map(|update| Arc::new(update.restored(restored_end(partition)))),
        ),
    };
    Some(restored.encode(&group))
}

fn take_topic(bytes: &mut Bytes) -> Result<TopicId, RecordError> {
    let id = bytes.try_get_u128().map_err(|_short| RecordError("truncated"))?;
    Ok(TopicId(Uuid::from_u128(id)))
}

fn put_partition(out: &mut BytesMut, TopicPartition { topic, partition }: TopicPartition) {
    out.put_slice(topic.0.as_bytes());
    out.put_u32(partition.get());
}

fn take_partition(bytes: &mut Bytes) -> Result<TopicPartition, RecordError> {
    let topic = take_topic(bytes)?;
    Ok(TopicPartition { topic, partition: PartitionIndex(take_i32(bytes)?.cast_unsigned()) })
}

fn put_profile(out: &mut BytesMut, profile: &ShareProfile) {
    put_optional(out, profile.rack.as_deref());
    put_text(out, &profile.client_id);
    put_text(out, &profile.client_host);
    put_length(out, profile.topics.len());
    profile.topics.iter().for_each(|topic| put_text(out, topic));
}

fn take_profile(bytes: &mut Bytes) -> Result<ShareProfile, RecordError> {
    let rack = take_optional(bytes)?;
    let client_id = take_text(bytes)?;
    let client_host = take_text(bytes)?;
    let topics = (0..take_i32(bytes)?).map(|_| take_text(bytes)).collect::<Result<_, _>>()?;
    Ok(ShareProfile { rack, client_id, client_host, topics })
}

fn put_state(out: &mut BytesMut, state: &DurableState) {
    out.put_i32(state.leader_epoch.get());
    out.put_u64(state.token.map_or(0, |token| token.0));
    out.put_u64(state.sequence);
    let mut snapshot = Vec::new();
    state.snapshot.encode(&mut snapshot);
    out.put_slice(&snapshot);
}

fn take_state(bytes: &mut Bytes) -> Result<DurableState, RecordError> {
    let leader_epoch = LeaderEpoch(take_i32(bytes)?);
    let token = take_i64(bytes)?.cast_unsigned();
    let sequence = take_i64(bytes)?.cast_unsigned();
    let snapshot = Arc::new(Snapshot::decode(bytes).ok_or(RecordError("malformed delivery state"))?);
    Ok(DurableState { leader_epoch, token: (token != 0).then_some(Token(token)), sequence, snapshot })
}

fn put_update(out: &mut BytesMut, StateUpdate { token, sequence, update }: &StateUpdate) {
    out.put_u64(token.0);
    out.put_u64(*sequence);
    let mut encoded = Vec::new();
    update.encode(&mut encoded);
    out.put_slice(&encoded);
}

fn take_update(bytes: &mut Bytes) -> Result<StateUpdate, RecordError> {
    let token = Token(take_i64(bytes)?.cast_unsigned());
    let sequence = take_i64(bytes)?.cast_unsigned();
    let update = Update::decode(bytes).ok_or(RecordError("malformed update of a delivery state"))?;
    Ok(StateUpdate { token, sequence, update })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share::delivery::{StoredRange, StoredState};

    const PARTITION: TopicPartition =
        TopicPartition { topic: TopicId(Uuid::from_u128(7)), partition: PartitionIndex(3) };

    fn snapshot(end: i64, ranges: &[(i64, i64)], leader_epoch: Option<LeaderEpoch>) -> Arc<Snapshot> {
        let range = |&(first, last): &(i64, i64)| StoredRange {
            first: Offset(first),
            last: Offset(last),
            delivery_count: 2,
            state: StoredState::Available,
        };
        let ranges = ranges.iter().map(range).collect();
        Arc::new(Snapshot { end: Offset(end), ranges, leader_epoch, dead_jobs: None, dead: 1, lost: 2 })
    }

    fn records() -> [ShareRecord; 4] {
        let profile = ShareProfile {
            rack: Some("a".into()),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            topics: ["jobs".to_owned(), "mail".to_owned()].into(),
        };
        let leader_epoch = LeaderEpoch(4);
        let snapshot = snapshot(20, &[(2, 3), (8, 12), (15, 15)], Some(leader_epoch));
        let state = DurableState { leader_epoch, token: Some(Token(9)), sequence: 5, snapshot };
        [
            ShareRecord::Group(Some(6)),
            ShareRecord::Member("m".into(), Some(Arc::new(profile))),
            ShareRecord::State(PARTITION, Some(state)),
            ShareRecord::Started(PARTITION.topic, Some(())),
        ]
    }

    #[test]
    fn records_round_trip_and_truncated_values_are_errors() {
        let tombstones = [
            ShareRecord::Group(None),
            ShareRecord::Member("m".into(), None),
            ShareRecord::State(PARTITION, None),
            ShareRecord::Started(PARTITION.topic, None),
        ];
        for record in records().into_iter().chain(tombstones) {
            let Record { key, value } = record.encode("g");
            assert_eq!(ShareRecord::decode(&key, value.as_ref()), Ok(Some(("g".into(), record))));
            let value = value.unwrap_or_default();
            // A snapshot's ranges have no count, so only the part before them is checked.
            for end in 0..value.len().min(51) {
                assert!(ShareRecord::decode(&key, Some(&value.slice(..end))).is_err(), "{end} bytes");
            }
        }
        assert_eq!(ShareRecord::decode(&Bytes::from_static(b"\0\x02\0\x01g"), None), Ok(None));
    }

    #[test]
    fn restore_caps_the_state_voids_its_token_and_drops_members_and_epochs() {
        let restored = records().map(|record| {
            let Record { key, value } = record.encode("g");
            restored_record(&key, value.as_ref(), |_| Offset(10))
        });
        let snapshot = snapshot(10, &[(2, 3), (8, 9)], None);
        let token = Some(Token(9 | crate::share::state::RESTORED_BIT));
        let state = DurableState { leader_epoch: LeaderEpoch(0), token, sequence: 5, snapshot };
        let expected = [
            Some(ShareRecord::Group(Some(6))),
            None,
            Some(ShareRecord::State(PARTITION, Some(state))),
            Some(ShareRecord::Started(PARTITION.topic, Some(()))),
        ];
        assert_eq!(restored, expected.map(|record| record.map(|record| record.encode("g"))));
    }
}
