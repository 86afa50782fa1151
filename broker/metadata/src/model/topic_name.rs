//! Topic name validation. Uses Kafka's rules, so that every name works with every client and as a metric label.

/// The longest name, in characters, each of which is one byte.
pub const NAME_LENGTH_MAX: usize = 249;

/// Why a topic name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicNameError {
    /// Empty or too long.
    #[error("a topic name has 1 to {NAME_LENGTH_MAX} characters, not {length}")]
    Length {
        /// Its length in bytes.
        length: usize,
    },
    /// A character that is not allowed.
    #[error(
        "topic name {name:?} has {character:?} at position {position}: use letters a-z A-Z, digits, '.', '_' and '-'"
    )]
    Character {
        /// The name.
        name: String,
        /// The first bad character.
        character: char,
        /// The character's zero-based position, in characters.
        position: usize,
    },
    /// The name is `.` or `..`.
    #[error("a topic cannot be called {name:?}")]
    Reserved {
        /// The name.
        name: String,
    },
}

/// Checks a name.
///
/// # Errors
/// The first rule that it breaks.
pub(crate) fn check(name: &str) -> Result<(), TopicNameError> {
    if name.is_empty() || name.len() > NAME_LENGTH_MAX {
        return Err(TopicNameError::Length { length: name.len() });
    }
    if name == "." || name == ".." {
        return Err(TopicNameError::Reserved { name: name.to_string() });
    }
    let allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-');
    match name.chars().enumerate().find(|(_, character)| !allowed(*character)) {
        None => Ok(()),
        Some((position, character)) => {
            Err(TopicNameError::Character { name: name.to_string(), character, position })
        }
    }
}

/// Whether a topic may have this name.
pub fn is_topic_name(name: &str) -> bool {
    check(name).is_ok()
}

/// Returns a key that is equal for names that collide in metric names, where `.` and `_` are the same character.
pub(crate) fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_validation_follows_kafka_rules() {
        let longest = "a".repeat(NAME_LENGTH_MAX);
        for good in ["a", "A.b_c-9", "...", longest.as_str()] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        let too_long = "a".repeat(NAME_LENGTH_MAX + 1);
        for bad in ["", ".", "..", "a/b", "a\0", "ä", "a b", too_long.as_str()] {
            check(bad).expect_err(bad);
        }
        let error = check("päth").expect_err("not ASCII");
        assert!(error.to_string().contains("'ä' at position 1"), "{error}");
    }

    #[test]
    fn dot_and_underscore_collide() {
        assert_eq!(collision_key("a.b_c"), collision_key("a_b.c"));
        assert_ne!(collision_key("a-b"), collision_key("a_b"));
    }
}
