//! The `message!` macro. A message is defined by a table of its fields, from which the macro generates the struct, its
//! default, decoding, encoding and sample values. A row has this syntax:
//!
//! ```text
//! name: Type [3-7, nullable 5+, tag 0, else refuse] = default,
//! ```
//!
//! Everything after the type is optional:
//!
//! * `[3-7]`, `[3+]`: the versions that have the field; all if omitted. Decoding any other version yields the default.
//! * `nullable 5+`: an `Option` may be null from this version on; in every version if omitted.
//! * `tag 0`: the field is a tagged field, and is written only when it differs from the default.
//! * `else refuse`: encoding a version that lacks the field fails unless the field has its default value. Without this
//!   clause the field is silently omitted. Use it where omission would change the message's meaning.
//! * `= default`: the default value; zero, empty or null if omitted.
//!
//! Names and versions match Kafka's message definitions.

use super::form::Form;

/// One row of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Field {
    /// The name, as `Struct.field`.
    pub(super) name: &'static str,
    /// The first version that has the field.
    pub(super) version_min: i16,
    /// The last version that has the field.
    pub(super) version_max: i16,
    /// The first version in which the field may be null, if its type is nullable.
    pub(super) nullable_from: i16,
    /// The tag, if this is a tagged field.
    pub(super) tag: Option<u32>,
    /// Whether encoding a non-default value fails in versions that lack the field.
    pub(super) rejected_in_other_versions: bool,
}

impl Field {
    pub(super) const fn new(name: &'static str) -> Self {
        Self {
            name,
            version_min: 0,
            version_max: i16::MAX,
            nullable_from: 0,
            tag: None,
            rejected_in_other_versions: false,
        }
    }

    pub(super) const fn from(mut self, version: i16) -> Self {
        self.version_min = version;
        self
    }

    pub(super) const fn to(mut self, version: i16) -> Self {
        self.version_max = version;
        self
    }

    pub(super) const fn nullable(mut self, version: i16) -> Self {
        self.nullable_from = version;
        self
    }

    pub(super) const fn tagged(mut self, tag: u32) -> Self {
        self.tag = Some(tag);
        self
    }

    pub(super) const fn refuse(mut self) -> Self {
        self.rejected_in_other_versions = true;
        self
    }

    /// Returns the field's encoding in the struct's version, or `None` if that version lacks the field.
    pub(super) fn form(&self, of_struct: Form) -> Option<Form> {
        let versions = self.version_min..=self.version_max;
        let nullable = of_struct.version >= self.nullable_from;
        versions.contains(&of_struct.version).then_some(Form { nullable, ..of_struct })
    }

    /// Like `form`, but returns `None` for a tagged field.
    pub(super) fn form_in_place(&self, of_struct: Form) -> Option<Form> {
        if self.tag.is_some() { None } else { self.form(of_struct) }
    }

    /// Whether encoding a non-default value must fail in this version.
    pub(super) fn refuses(&self, of_struct: Form) -> bool {
        self.rejected_in_other_versions && self.form(of_struct).is_none()
    }
}

/// Whether a struct's rows are valid: each has a non-empty version range, and tags ascend as decoders require.
pub(super) const fn well_formed(mut rows: &[Field]) -> bool {
    let mut tag_min = 0;
    while let [row, rest @ ..] = rows {
        if row.version_min > row.version_max || row.nullable_from > row.version_max {
            return false;
        }
        if let Some(tag) = row.tag {
            if tag < tag_min {
                return false;
            }
            tag_min = tag + 1;
        }
        rows = rest;
    }
    true
}

/// Expands to a row's default value.
macro_rules! default_of {
    ($type:ty) => {
        <$type>::default()
    };
    ($type:ty, $default:expr) => {
        $default
    };
}

/// Generates message structs from field tables. See the module documentation.
macro_rules! message {
    ($(
        $(#[$about:meta])*
        pub struct $name:ident {
            $(
                $(#[$about_field:meta])*
                $field:ident: $type:ty $([
                    $from:literal $(+)? $(- $to:literal)?
                    $(, nullable $nullable:literal +)?
                    $(, tag $tag:literal)?
                    $(, else $refuse:ident)?
                ])? $(= $default:expr)?
            ),* $(,)?
        }
    )*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {
            $(
                $(#[$about_field])*
                #[doc = concat!("\n\nIn every served version", $(" from ", $from, $(" to ", $to,)?)? ".")]
                pub $field: $type,
            )*
        }

        impl $name {
            $(
                #[expect(non_upper_case_globals, reason = "a row has its field's name")]
                const $field: $crate::kafka::table::Field =
                    $crate::kafka::table::Field::new(concat!(stringify!($name), ".", stringify!($field)))
                        $(.from($from) $(.to($to))? $(.nullable($nullable))? $(.tagged($tag))? $(.$refuse())?)?;
            )*
        }

        const _: () = assert!(
            $crate::kafka::table::well_formed(&[$($name::$field),*]),
            "version ranges must be valid and tags must ascend"
        );

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::kafka::table::default_of!($type $(, $default)?)),* }
            }
        }

        impl $crate::kafka::primitives::Wire for $name {
            fn bytes_min(form: $crate::kafka::form::Form) -> usize {
                let mut bytes = usize::from(form.flexible);
                $(
                    if let Some(form) = Self::$field.form_in_place(form) {
                        bytes += <$type as $crate::kafka::primitives::Wire>::bytes_min(form);
                    }
                )*
                bytes
            }

            fn decode(
                reader: &mut $crate::kafka::reader::Reader,
                form: $crate::kafka::form::Form,
            ) -> Result<Self, $crate::kafka::error::DecodeError> {
                let mut value = Self::default();
                $(
                    if let Some(form) = Self::$field.form_in_place(form) {
                        value.$field = reader.field(Self::$field.name, form)?;
                    }
                )*
                if form.flexible {
                    reader.tagged_fields(stringify!($name), |_reader, tag| match tag {
                        $($($(
                            $tag => match Self::$field.form(form) {
                                None => Ok(false),
                                Some(form) => {
                                    value.$field = _reader.field(Self::$field.name, form)?;
                                    Ok(true)
                                }
                            },
                        )?)?)*
                        _ => Ok(false),
                    })?;
                }
                Ok(value)
            }

            fn encode(
                &self,
                sink: &mut $crate::kafka::sink::Sink,
                form: $crate::kafka::form::Form,
            ) -> Result<(), $crate::kafka::error::EncodeError> {
                $(
                    if let Some(form) = Self::$field.form_in_place(form) {
                        sink.field(Self::$field.name, &self.$field, form)?;
                    } else if Self::$field.refuses(form)
                        && self.$field != $crate::kafka::table::default_of!($type $(, $default)?)
                    {
                        return Err($crate::kafka::error::EncodeError {
                            field: Self::$field.name,
                            problem: $crate::kafka::error::EncodeProblem::NotInVersion { version: form.version },
                        });
                    }
                )*
                if form.flexible {
                    #[allow(unused_mut, reason = "most structs have no tagged field")]
                    let mut tagged = $crate::kafka::sink::TaggedFields::default();
                    $($($(
                        if let Some(form) = Self::$field.form(form)
                            && self.$field != Self::default().$field
                        {
                            tagged.add($tag, Self::$field.name, &self.$field, form)?;
                        }
                    )?)?)*
                    sink.put_tagged_fields(tagged);
                }
                Ok(())
            }

            fn sample(
                entropy: &mut $crate::kafka::sample::Entropy<'_>,
                form: $crate::kafka::form::Form,
            ) -> Self {
                let mut value = Self::default();
                $(
                    // A tagged field is left out half of the time.
                    if let Some(form) = Self::$field.form(form)
                        && (Self::$field.tag.is_none() || entropy.below(2) == 1)
                    {
                        value.$field = $crate::kafka::primitives::Wire::sample(entropy, form);
                    }
                )*
                value
            }
        }
    )*};
}

pub(super) use {default_of, message};
