//! Tamper-evident topics: signs and verifies a Merkle tree (RFC 9162) over each partition.
//!
//! A [`Sealer`] reads a topic, gives every offset one leaf (an [`Entry`]), and writes the trees' tiles and signed checkpoints to an
//! evidence directory. Each [`Witness`] cosigns the checkpoints. Brokers take no part, and never hold the key.
//!
//! * **E1** Any two checkpoints of one [`Origin`] are consistent.
//! * **E2** A checkpoint covers only committed offsets, and its tiles are durable before it is published.
//! * **E3** [`audit::verify`] reports every difference between the readable records and the sealed ones.

#![forbid(unsafe_code)]

pub mod audit;
mod checkpoint;
mod disk;
mod entry;
mod epochs;
mod error;
mod event;
mod evidence;
mod key;
mod merkle;
mod note;
mod origin;
mod sealer;
mod store;
mod syntax;
mod tiles;
mod witness;
mod witness_key;

pub use checkpoint::{Checkpoint, SignedCheckpoint};
pub use entry::{Entry, EntryEncoder, EntryRecord};
pub use error::SealError;
pub use event::{Cause, Event, LossCause};
pub use evidence::{CHECKPOINT_FILE, COSIGNED_FILE, TreeDir, list_trees};
pub use key::{PublicKey, SigningKey};
pub use merkle::{Hash, leaf_hash, node_hash, root_of};
pub use origin::{Origin, TreeId};
pub use sealer::{Sealer, SealerOptions};
pub use syntax::FormatError;
pub use tiles::TileReader;
pub use witness::Witness;
pub use witness_key::{Cosignature, WitnessKey};
