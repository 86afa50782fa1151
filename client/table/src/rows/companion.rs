//! Decides when a field needs a companion column, and names it.
//!
//! Iceberg cannot change a `long` column to `double`, although a schema, a declaration or a JSON value can change its field that way. The
//! field then gets a second column with the new type, such as `amount__double`. The first column still receives the values that
//! it can hold. Replacing or renaming it instead would change the results of queries on the earlier rows.

use super::convert::column_type;
use crate::schema::{Field, Lineage, Primitive, Type};
use cairn_schema::shape::{Kind, Temporal};

/// Returns the name of a field's companion with a primitive type.
pub(super) fn name(field: &str, ty: Primitive) -> String {
    format!("{field}__{}", label(ty))
}

/// Returns the name of a field's companion with the type of a registered schema.
pub(super) fn name_for_kind(field: &str, kind: &Kind) -> String {
    format!("{field}__{}", kind_label(kind))
}

fn label(ty: Primitive) -> String {
    match ty {
        // A promotion can change the precision.
        Primitive::Decimal { scale, .. } => format!("decimal{scale}"),
        _ => ty.to_string(),
    }
}

fn kind_label(kind: &Kind) -> String {
    match kind {
        Kind::List(element) => format!("list_{}", kind_label(element)),
        Kind::Map(value) => format!("map_{}", kind_label(value)),
        Kind::Union(_) | Kind::Json => "json".to_owned(),
        _ => column_type(kind).map_or_else(|| "struct".to_owned(), label),
    }
}

/// Returns whether a column holds every value of a schema's type without a promotion.
pub(super) fn holds(column: Primitive, ty: Primitive) -> bool {
    match (column, ty) {
        (Primitive::String, _) => ty != Primitive::Binary,
        (Primitive::Double, Primitive::Int) => true,
        (Primitive::Decimal { precision, scale }, Primitive::Int | Primitive::Long) => {
            precision - scale >= 19
        }
        _ => column.includes(ty),
    }
}

/// Returns whether a column holds every value of a field, if necessary after a promotion.
pub(super) fn suits(column: &Field, kind: &Kind, lineage: &Lineage) -> bool {
    match (&column.ty, kind) {
        (Type::Primitive(Primitive::String), Kind::Union(_)) => !lineage.plain_strings.contains(&column.id),
        // Among dates as text, a count of days or microseconds would be a wrong value.
        (
            Type::Primitive(Primitive::String),
            Kind::Temporal(Temporal::Date | Temporal::Timestamp(_) | Temporal::LocalTimestamp(_)),
        ) => false,
        // The members of a struct get their own companions.
        (Type::Struct(_), Kind::Record(_) | Kind::VariableDecimal { .. })
        | (Type::Primitive(Primitive::Binary), Kind::String)
        | (Type::Primitive(Primitive::Time), Kind::Temporal(Temporal::Time(_))) => true,
        (Type::Primitive(present), _) => {
            let wanted = column_type(kind).unwrap_or(Primitive::String);
            holds(*present, wanted) || present.promotes_to(wanted)
        }
        (Type::List(_), Kind::List(inner)) | (Type::Map(_), Kind::Map(inner)) => {
            column.ty.children().last().is_some_and(|child| suits(child, inner, lineage))
        }
        _ => false,
    }
}
