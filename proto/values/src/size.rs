//! Sizes in bytes.

use crate::ValueError;

/// Parses a size in bytes: `4096`, `1GB` (powers of 1000), `512MiB` or `512Mi` (powers of 1024), `1.5 gb`.
///
/// # Errors
/// Rejects a one-letter unit such as `1G`, which is binary for the JVM and decimal for Kubernetes.
pub fn size(text: &str) -> Result<u64, ValueError> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let bytes = parse_size::parse_size(text).map_err(|error| match error {
        parse_size::Error::PosOverflow => ValueError::new("the size is too large"),
        _ => ValueError::new("expected a size such as 4096, 1GB or 512MiB"),
    })?;
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(number).unwrap_or_default().to_ascii_uppercase();
    let number = number.trim_end();
    match unit.as_str() {
        "K" | "M" | "G" | "T" | "P" | "E" => Err(ValueError::new(format!(
            "the unit {unit} is ambiguous: write {number}{unit}B for powers of 1000 or {number}{unit}iB for powers of 1024"
        ))),
        "" | "B" if number.contains('.') => {
            Err(ValueError::new("a fractional size needs a unit, such as 1.5GB"))
        }
        _ => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_and_binary_units_are_accepted() {
        for (text, bytes) in [
            ("0", 0),
            ("+7", 7),
            (" 4096 ", 4096),
            ("1_000", 1000),
            ("12B", 12),
            ("1GB", 1_000_000_000),
            ("1.5 gb", 1_500_000_000),
            ("512MiB", 512 << 20),
            ("512Mi", 512 << 20),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn rejections_give_the_reason() {
        for (text, reason) in [
            ("1g", "1GB for powers of 1000 or 1GiB"),
            ("1.5", "needs a unit"),
            ("99999999999GB", "too large"),
            ("", "expected a size"),
            ("-1", "expected a size"),
            ("1,5GB", "expected a size"),
            ("GB", "expected a size"),
            ("7d", "expected a size"),
        ] {
            let message = size(text).unwrap_err().to_string();
            assert!(message.contains(reason), "{text}: {message}");
        }
    }
}
