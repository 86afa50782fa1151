//! Applies the schema resolution rules of the Avro specification to every value that a writer can produce. It also
//! compares logical types, which those rules ignore although they decide what a value means.
//!
//! A reader selects a union branch by its kind and name alone, so the check never backtracks. It compares each
//! pair of named types once, from a queue, and its recursion is no deeper than the nesting of a schema's text.

use std::collections::{HashSet, VecDeque};
use std::mem::discriminant;

use super::decimal::Content;
use super::encode::check_default;
use super::model::{Body, Definition, Field, Model, Table, Type, list};
use super::temporal::Annotation;
use crate::compatibility::Check;
use crate::error::excerpt;

pub(super) fn check_reads(reader: &Model, writer: &Model, check: &mut Check) {
    let mut resolver =
        Resolver { reader, writer, check, field: None, seen: HashSet::new(), queue: VecDeque::new() };
    resolver.types(&reader.root, &writer.root);
    while let Some((reader, writer, field)) = resolver.queue.pop_front() {
        resolver.field = field;
        resolver.definitions(reader, writer);
    }
}

/// The names of a record and of one of its fields. `None` is the schema's root.
type Location<'a> = Option<(&'a str, &'a str)>;

struct Resolver<'a> {
    reader: &'a Model,
    writer: &'a Model,
    check: &'a mut Check,
    /// The field whose type is being compared.
    field: Location<'a>,
    seen: HashSet<(usize, usize)>,
    queue: VecDeque<(&'a Definition, &'a Definition, Location<'a>)>,
}

/// How a reader's type matches a writer's, best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Exact,
    Alias,
    ShortName,
    Promotion,
}

impl<'a> Resolver<'a> {
    fn types(&mut self, reader: &Type, writer: &Type) {
        let candidates = branches(reader);
        for written in branches(writer) {
            if !self.check.spend(1 + candidates.len() / 4) {
                return;
            }
            let matches = candidates.iter().filter_map(|ty| Some((self.matching(ty, written)?, ty)));
            match (matches.min_by(|a, b| a.0.cmp(&b.0)).map(|(_, ty)| ty), written) {
                (None, _) => self.mismatch(reader, writer, written),
                (Some(Type::Array(reader) | Type::Map(reader)), Type::Array(writer) | Type::Map(writer)) => {
                    self.types(reader, writer);
                }
                (Some(&Type::Bytes(reader)), &Type::Bytes(writer)) => self.contents(reader, writer),
                (Some(&Type::Bytes(reader)), Type::String) => self.contents(reader, Content::Raw),
                (Some(Type::String), &Type::Bytes(writer)) => self.contents(Content::Raw, writer),
                (
                    Some(&(Type::Int(reader) | Type::Long(reader))),
                    &(Type::Int(writer) | Type::Long(writer)),
                ) => {
                    self.annotations(reader, writer);
                }
                (Some(&Type::Named(reader)), &Type::Named(writer)) if self.seen.insert((reader, writer)) => {
                    self.queue.push_back((
                        self.reader.definition(reader),
                        self.writer.definition(writer),
                        self.field,
                    ));
                }
                _ => {}
            }
        }
    }

    /// Matches two types that are not unions, ignoring their contents.
    fn matching(&self, reader: &Type, writer: &Type) -> Option<Match> {
        match (reader, writer) {
            (Type::Named(_), Type::Named(_)) => {
                let (reader, writer) = self.same_kind(reader, writer)?;
                if reader.full_name == writer.full_name {
                    Some(Match::Exact)
                } else if reader.aliases.contains(&writer.full_name) {
                    Some(Match::Alias)
                } else {
                    (reader.short_name() == writer.short_name()).then_some(Match::ShortName)
                }
            }
            (Type::Long(_), Type::Int(_))
            | (Type::Float, Type::Int(_) | Type::Long(_))
            | (Type::Double, Type::Int(_) | Type::Long(_) | Type::Float)
            | (Type::Bytes(_), Type::String)
            | (Type::String, Type::Bytes(_)) => Some(Match::Promotion),
            _ => (discriminant(reader) == discriminant(writer)).then_some(Match::Exact),
        }
    }

    /// Returns the definitions of two records, two enums or two fixed types.
    fn same_kind(&self, reader: &Type, writer: &Type) -> Option<(&'a Definition, &'a Definition)> {
        let (&Type::Named(reader), &Type::Named(writer)) = (reader, writer) else { return None };
        let reader = self.reader.definition(reader);
        let writer = self.writer.definition(writer);
        (discriminant(&reader.body) == discriminant(&writer.body)).then_some((reader, writer))
    }

    /// Reports that `reader` cannot read `written`, which is `writer` or one of its branches.
    fn mismatch(&mut self, reader: &Type, writer: &Type, written: &Type) {
        if let Some((reader, writer)) = self.same_kind(reader, writer) {
            let (old, new) = self.old_and_new(excerpt(&reader.full_name), excerpt(&writer.full_name));
            // Without the dot, the alias would be in the new name's namespace.
            let dot = if new.contains('.') && !old.contains('.') { "." } else { "" };
            let alias = format!("keep the name, or add \"aliases\": [\"{dot}{old}\"] to the type");
            let remedy = self.check.pick(&*alias, "keep the name");
            return self.report(format!("the type was renamed from {old} to {new}"), remedy);
        }
        let (old, new) = self.old_and_new(self.reader.describe(reader), self.writer.describe(writer));
        let written = self.writer.describe(written);
        let remedy = match (self.check.pick(reader, writer), self.field) {
            (Type::Union(_), _) => self
                .check
                .pick(format!("add {written} to the union"), format!("remove {written} from the union")),
            (_, Some(_)) => format!("keep {old}, and add a field with a default for the new type"),
            (_, None) => format!("keep {old}, or use another subject"),
        };
        self.report(format!("the type changed from {old} to {new}"), remedy);
    }

    fn definitions(&mut self, reader: &'a Definition, writer: &'a Definition) {
        let name = self.check.pick(reader, writer).short_name();
        match (&reader.body, &writer.body) {
            (Body::Record(reader), Body::Record(writer)) => self.records(name, reader, writer),
            (Body::Enum { symbols: reader, has_default: false }, Body::Enum { symbols: writer, .. }) => {
                self.enums(name, reader, writer);
            }
            (Body::Fixed { size: reader, .. }, Body::Fixed { size: writer, .. }) if reader != writer => {
                let (old, new) = self.old_and_new(reader, writer);
                self.report(format!("the size of {name} changed from {old} to {new}"), "keep the size");
            }
            (Body::Fixed { decimal: reader, .. }, Body::Fixed { decimal: writer, .. }) => {
                self.contents((*reader).into(), (*writer).into());
            }
            _ => {}
        }
    }

    fn records(&mut self, record: &'a str, reader: &'a Table<Field>, writer: &Table<Field>) {
        for (name, field) in reader.entries() {
            if !self.check.spend(1 + field.aliases.len()) {
                return;
            }
            self.field = Some((record, name));
            match writer.get(name).or_else(|| field.aliases.iter().find_map(|alias| writer.get(alias))) {
                Some(written) => self.types(&field.ty, &written.ty),
                None => self.unwritten(field),
            }
        }
    }

    /// Checks a field that only the reader has.
    fn unwritten(&mut self, field: &Field) {
        let change = self.check.pick("added", "removed");
        let Some(default) = &field.default else {
            let remedy = self.check.pick(
                "give it a \"default\" or, if it was renamed, list its old name in \"aliases\"",
                "keep the field",
            );
            return self.report(format!("the field was {change} and has no default"), remedy);
        };
        let (result, steps) = check_default(self.reader, &field.ty, default);
        if self.check.spend(steps)
            && let Err(error) = result
        {
            let remedy = self.check.pick("give it a default of its type", "keep the field");
            self.report(format!("the field was {change} and its default is invalid ({error})"), remedy);
        }
    }

    fn enums(&mut self, name: &str, reader: &Table<()>, writer: &Table<()>) {
        if !self.check.spend(writer.entries().len()) {
            return;
        }
        let unknown = list(writer.names().filter(|symbol| reader.get(symbol).is_none()));
        if !unknown.is_empty() {
            let (change, remedy) = self.check.pick(
                ("no longer has", "keep every symbol, or give the enum a \"default\""),
                ("had no default and now also has", "keep the symbols unchanged"),
            );
            self.report(format!("the enum {name} {change} {unknown}"), remedy);
        }
    }

    /// A decimal's data holds only the unscaled integer, so a reader with another scale would get a wrong number.
    fn contents(&mut self, reader: Content, writer: Content) {
        match (reader, writer) {
            (Content::Decimal(reader), Content::Decimal(writer))
                if reader.scale == writer.scale && reader.precision >= writer.precision => {}
            (Content::Decimal(reader), Content::Decimal(writer)) => {
                let (old, new) = self.old_and_new(reader, writer);
                self.report(format!("the type changed from {old} to {new}"), "keep the precision and scale");
            }
            _ if reader != writer => self.misread(&reader.to_string(), &writer.to_string()),
            _ => {}
        }
    }

    /// A plain integer may become a date or a time. Only a transitive level lets it become plain again, because the others would
    /// compare the next version only with that one, and accept any unit.
    fn annotations(&mut self, reader: Option<Annotation>, writer: Option<Annotation>) {
        if let (Some(old), None) = self.old_and_new(reader, writer)
            && !self.check.is_transitive
        {
            let old = old.name;
            self.report(
                format!("the type changed from {old} to a plain integer, so a later version could read it in another unit"),
                format!("keep {old}"),
            );
        } else if let (Some(reader), Some(writer)) = (reader, writer)
            && reader.temporal != writer.temporal
        {
            self.misread(reader.name, writer.name);
        }
    }

    /// Reports two logical types that give the same data different meanings.
    fn misread(&mut self, reader: &str, writer: &str) {
        let (old, new) = self.old_and_new(reader, writer);
        let other = if self.field.is_some() {
            "and add a field with a default for the new type"
        } else {
            "or use another subject"
        };
        self.report(
            format!("the type changed from {old} to {new}, so a reader would get wrong values"),
            format!("keep {old}, {other}"),
        );
    }

    fn old_and_new<T>(&self, reader: T, writer: T) -> (T, T) {
        if self.check.pick(true, false) { (writer, reader) } else { (reader, writer) }
    }

    fn report(&mut self, problem: String, remedy: impl Into<String>) {
        let path = self.field.map(|(record, field)| format!("{}.{}", excerpt(record), excerpt(field)));
        self.check.report(path.unwrap_or_default(), problem, remedy);
    }
}

fn branches(ty: &Type) -> &[Type] {
    match ty {
        Type::Union(branches) => branches,
        other => std::slice::from_ref(other),
    }
}
