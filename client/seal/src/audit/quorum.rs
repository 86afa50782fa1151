//! The cosignatures that an auditor requires.

use crate::{Cosignature, FormatError, SealError, SignedCheckpoint, WitnessKey};

/// Trusted witnesses, and how many of them must have cosigned. The default requires none.
#[derive(Clone, Debug, Default)]
pub struct Quorum {
    witnesses: Vec<WitnessKey>,
    required: usize,
}

impl Quorum {
    /// Requires `required` of the witnesses, or all of them.
    ///
    /// # Errors
    /// Fails if a key is listed twice, or `required` is not between 1 and the number of keys.
    pub fn new(witnesses: Vec<WitnessKey>, required: Option<usize>) -> Result<Self, SealError> {
        let count = witnesses.len();
        for (index, key) in witnesses.iter().enumerate() {
            if witnesses.iter().take(index).any(|earlier| earlier.is_same_key(key)) {
                return Err(SealError::Invalid(format!("the key of witness {} is listed twice", key.name())));
            }
        }
        if required.is_some_and(|required| !(1..=count).contains(&required)) {
            let reason =
                format!("the quorum must be between 1 and the number of witness keys, which is {count}");
            return Err(SealError::Invalid(reason));
        }
        Ok(Self { witnesses, required: required.unwrap_or(count) })
    }

    pub(super) fn is_required(&self) -> bool {
        self.required > 0
    }

    /// Returns the valid cosignatures, if there are enough.
    pub(super) fn check(&self, checkpoint: &SignedCheckpoint) -> Result<Vec<Cosignature>, FormatError> {
        let valid = checkpoint.cosignatures(&self.witnesses);
        if valid.len() < self.required {
            let valid = valid.len();
            let required = self.required;
            return Err(FormatError::new(format!("it has {valid} of {required} required cosignatures")));
        }
        Ok(valid)
    }
}
