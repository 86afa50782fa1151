//! The reason why a record, or one of its fields, does not fit its table.

use std::fmt;

/// Longer names and reasons are cut, because a record chooses their length.
const NAME_BYTES_MAX: usize = 100;
const REASON_BYTES_MAX: usize = 1000;

/// Becomes the `_error` of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Misfit {
    /// The field that has the problem, such as `lines.price`. Empty for the record itself.
    path: String,
    reason: String,
}

impl Misfit {
    pub(super) fn new(reason: impl fmt::Display) -> Self {
        Self { path: String::new(), reason: start(&reason.to_string(), REASON_BYTES_MAX).to_owned() }
    }

    /// Prepends a field's name to the path.
    pub(super) fn in_field(self, name: &str) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self { path: format!("{}{dot}{}", start(name, NAME_BYTES_MAX), self.path), ..self }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.path.len() + self.reason.len()
    }
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field `{}`: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}

/// The values of one record that do not fit. Only the first one keeps its reason, because a record chooses their number.
#[derive(Default)]
pub(super) struct Misfits {
    first: Option<Misfit>,
    count: usize,
}

impl Misfits {
    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(super) fn add(&mut self, misfit: Misfit) {
        self.first.get_or_insert(misfit);
        self.count += 1;
    }

    /// Adds the misfits inside a field.
    pub(super) fn add_field(&mut self, name: &str, inner: Self) {
        if self.is_empty() {
            self.first = inner.first.map(|misfit| misfit.in_field(name));
        }
        self.count += inner.count;
    }

    pub(super) fn into_result(self) -> Result<(), Misfit> {
        let Some(mut first) = self.first else { return Ok(()) };
        if self.count > 1 {
            first.reason = format!("{} (the first of {} values that do not fit)", first.reason, self.count);
        }
        Err(first)
    }
}

fn start(text: &str, bytes: usize) -> &str {
    text.split_at(text.floor_char_boundary(bytes)).0
}
