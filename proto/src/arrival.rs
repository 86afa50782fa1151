//! Converts an [`Arrival`] to and from the messages of clients and of brokers.

use crate::{record::Arrival, v1};

macro_rules! conversions {
    ($message:ty) => {
        impl From<Arrival> for $message {
            fn from(arrival: Arrival) -> Self {
                let Arrival { segment_base, first_ms, last_ms, read_ms, .. } = arrival;
                Self { segment_base, first_ms, last_ms, read_ms }
            }
        }

        impl From<$message> for Arrival {
            fn from(message: $message) -> Self {
                Self::new(message.segment_base, message.first_ms, message.last_ms, message.read_ms)
            }
        }
    };
}

conversions!(v1::Arrival);
#[cfg(feature = "server")]
conversions!(crate::internal_v1::Arrival);
