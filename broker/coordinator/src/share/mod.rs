//! Share groups (KIP-932), whose members read topics as queues. All of this module is pure.
//!
//! [`delivery`] runs on each partition's leader, and tracks the records. The rest runs on the group's coordinator, which
//! tracks the members and stores each partition's [`DurableState`] for its leader.

mod calls;
pub mod delivery;
mod error;
mod groups;
mod membership;
mod record;
mod state;

pub use calls::{Opened, StateCall, StateCallKind, StateError, StateReply, Token};
pub use error::ShareError;
pub(crate) use groups::{ShareGroups, ShareWrite};
pub(crate) use membership::Catalog;
pub use membership::{
    ASSIGNOR, ShareGroupDescription, ShareHeartbeat, ShareMemberDescription, ShareProfile, ShareUpdate,
};
pub use record::decode_state_record;
pub(crate) use record::{ShareRecord, restored_record};
pub use state::{DurableState, Progress, Start, StateUpdate};
