//! Puts a client's text into the detail of a line. JSON keeps it within its field, and quotes keep it from imitating further items.

use std::borrow::Cow;

/// Longer than every valid topic name.
const NAME_CHARACTERS_MAX: usize = 260;

/// Quotes `text`, unless it is a plain name.
pub(crate) fn quoted(text: &str) -> Cow<'_, str> {
    match text.chars().all(|character| character.is_alphanumeric() || "._-:/+".contains(character)) {
        true => text.into(),
        false => format!("{text:?}").into(),
    }
}

/// Shortens and quotes a name that is not validated.
pub(crate) fn name(text: &str) -> String {
    quoted(&shortened(text, NAME_CHARACTERS_MAX)).into_owned()
}

pub(super) fn shortened(text: &str, characters_max: usize) -> String {
    match text.chars().nth(characters_max) {
        Some(_) => format!("{text:.characters_max$}…"),
        None => text.to_owned(),
    }
}
