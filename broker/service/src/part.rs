//! Declares a part of the service layer: a handle to its fields that is cheap to clone.

/// The fields are behind a trait object, which shortens the build. With a plain `Arc`, the compiler proves again in each
/// listener that every component of the part is `Send` and `Sync`.
macro_rules! part {
    ($(#[$attribute:meta])* pub struct $name:ident($fields:ty);) => {
        $(#[$attribute])*
        #[derive(Clone)]
        pub struct $name(std::sync::Arc<dyn std::borrow::Borrow<$fields> + Send + Sync>);

        impl From<$fields> for $name {
            fn from(fields: $fields) -> Self {
                Self(std::sync::Arc::new(fields))
            }
        }

        impl std::ops::Deref for $name {
            type Target = $fields;

            fn deref(&self) -> &$fields {
                (*self.0).borrow()
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}

pub(crate) use part;
