//! The keys that `cairn seal verify` and `check` trust, and the exit codes of an audit's errors.

use crate::support::{exit::Exit, failure::Failure, values::format_timestamp};
use cairn_seal::{
    Cosignature, PublicKey, WitnessKey,
    audit::{AuditError, Quorum},
};

/// The keys to trust.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct TrustArgs {
    /// The sealer's public key, as `cairn seal keygen` printed it
    #[arg(long, value_name = "KEY")]
    public_key: String,
    /// Require a cosignature by the witness with this public key. Repeat it for several witnesses
    #[arg(long = "witness-key", value_name = "KEY")]
    witness_keys: Vec<String>,
    /// Require only this many of the witnesses
    #[arg(long, value_name = "COUNT", requires = "witness_keys")]
    quorum: Option<usize>,
}

impl TrustArgs {
    /// Parses the keys. clap would repeat a rejected argument, which may be a secret key.
    pub(super) fn keys(&self) -> Result<(PublicKey, Quorum), Failure> {
        let key =
            self.public_key.parse().map_err(|error| Failure::usage(format!("--public-key: {error}")))?;
        let witnesses =
            self.witness_keys.iter().map(|key| key.parse::<WitnessKey>()).collect::<Result<_, _>>();
        let witnesses = witnesses.map_err(|error| Failure::usage(format!("--witness-key: {error}")))?;
        Ok((key, Quorum::new(witnesses, self.quorum).map_err(|error| Failure::usage(error.to_string()))?))
    }
}

/// Lists the witnesses, each with the time of its cosignature.
pub(super) fn cosigners(cosignatures: &[Cosignature]) -> String {
    let describe = |Cosignature { witness, time, .. }: &Cosignature| {
        let time_ms = i64::try_from(*time).unwrap_or(i64::MAX).saturating_mul(1000);
        format!("{witness} at {}", format_timestamp(time_ms))
    };
    cosignatures.iter().map(describe).collect::<Vec<_>>().join(", ")
}

impl From<AuditError> for Failure {
    fn from(error: AuditError) -> Self {
        let message = error.to_string();
        match error {
            AuditError::Seal(error) => error.into(),
            AuditError::Admin(error) => error.into(),
            AuditError::Consume(error) => error.into(),
            AuditError::Stalled { .. } => {
                Self::new(Exit::Unreachable, message).advise("check the partition with: cairn doctor")
            }
            AuditError::Unconfirmed(_) => Self::new(Exit::Unreachable, message).advise(
                "repeat the command when the brokers have a quorum; check them with: cairn cluster status",
            ),
            AuditError::NotSealed(_) => Self::new(Exit::NotFound, message),
            AuditError::Mismatch(_) => {
                Self::new(Exit::Mismatch, message).advise("check the whole topic with `cairn seal verify`")
            }
        }
    }
}
