//! Derives the broker id from the host name, so that all brokers of a cluster can share one configuration.

pub(super) const KEY: &str = "broker-id";
/// The value of [`KEY`] that selects the host name.
pub(super) const VALUE: &str = "hostname";

/// Returns the number at the end of the first label of this machine's host name.
pub(super) fn broker_id() -> Result<u32, String> {
    parse(&get())
}

/// This machine's host name.
pub(super) fn get() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn parse(host_name: &str) -> Result<u32, String> {
    let label = host_name.split('.').next().unwrap_or_default();
    let stem = label.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let digits = label.strip_prefix(stem).unwrap_or_default();
    let id = digits.parse::<u32>().ok().filter(|id| i32::try_from(*id).is_ok());
    // The first label of an IP address is the same on every host of a network.
    id.filter(|_| !stem.is_empty()).ok_or_else(|| {
        format!(
            "the host name {host_name:?} does not end in such a number: name the host like cairn-2, or set a number"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_the_number_that_ends_the_first_label() {
        let names = ["cairn-0", "eu1-cairn-12.brokers.zone9", "node007", "a-2147483647"];
        assert_eq!(names.map(parse), [Ok(0), Ok(12), Ok(7), Ok(2_147_483_647)]);
    }

    #[test]
    fn host_name_without_a_valid_id_is_rejected() {
        for name in ["", "cairn", "cairn.zone1", "cairn-1a", "10.0.0.1", "a-2147483648"] {
            assert!(parse(name).unwrap_err().contains(&format!("{name:?}")), "{name}");
        }
    }
}
