//! Decides whether one file can read the records of another. Messages match by name, and fields by number.

use std::collections::{HashMap, HashSet, VecDeque};

use prost_reflect::{EnumDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::field::{Field, type_name};
use super::layout::with_nested;
use crate::compatibility::Check;

pub(super) fn files(reader: &FileDescriptor, writer: &FileDescriptor, check: &mut Check) {
    if reader.package_name() != writer.package_name() {
        let describe = |file: &FileDescriptor| match file.package_name() {
            "" => "no package".to_owned(),
            name => format!("`{name}`"),
        };
        let [old, new] = check.pick([writer, reader], [reader, writer]).map(describe);
        let problem = format!("the package changed from {old} to {new}");
        return check.report("", problem, "keep the package, or use another subject");
    }
    let mut comparison = Comparison { check, queue: VecDeque::new(), seen: HashSet::new() };
    // A record can hold any message of the writer's file.
    for written in with_nested(writer.messages()).into_iter().filter(|message| !message.is_map_entry()) {
        match reader.parent_pool().get_message_by_name(written.full_name()) {
            Some(read) => comparison.enqueue(read, written),
            None => comparison.report(
                written.full_name(),
                ["the message was removed", "keep its declaration"],
                ["the message is new", "declare it in an imported file, or use the level BACKWARD"],
            ),
        }
    }
    while let Some((reader, writer)) = comparison.queue.pop_front() {
        let size = |message: &MessageDescriptor| message.fields().len() + message.extensions().len();
        if !comparison.check.spend(1 + size(&reader) + size(&writer)) {
            return;
        }
        comparison.messages(&reader, &writer);
    }
}

struct Comparison<'a> {
    check: &'a mut Check,
    /// The reader's and the writer's messages that remain to be compared, including imported ones.
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    seen: HashSet<(String, String)>,
}

impl Comparison<'_> {
    fn enqueue(&mut self, reader: MessageDescriptor, writer: MessageDescriptor) {
        if self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.queue.push_back((reader, writer));
        }
    }

    /// Takes the problem and the remedy for each direction.
    fn report(&mut self, path: &str, backward: [&str; 2], forward: [&str; 2]) {
        let [problem, remedy] = self.check.pick(backward, forward);
        self.check.report(path, problem, remedy);
    }

    fn messages(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let mut unmatched: HashMap<_, _> = Field::all(writer).map(|field| (field.number(), field)).collect();
        // For each of the reader's oneofs, the writer's field that matches its first member.
        let mut oneofs = HashMap::new();
        for read in Field::all(reader) {
            let written = unmatched.remove(&read.number());
            if read.is_required() && !written.as_ref().is_some_and(Field::is_required) {
                self.report(
                    read.full_name(),
                    ["the field is required, but old records can lack it", "make it optional"],
                    [
                        "the required field was removed or is no longer required",
                        "keep it as a required field",
                    ],
                );
            }
            let Some(written) = written else { continue };
            self.fields(&read, &written);
            if is_renumbered(reader, &read, writer, &written) {
                let (old, new) = self.check.pick((&written, &read), (&read, &written));
                let problem = format!(
                    "the field took the number {} of `{}`, so a reader would confuse them",
                    old.number(),
                    old.name()
                );
                self.check.report(new.full_name(), problem, "keep the number of each field");
            }
            let Some(oneof) = read.oneof() else { continue };
            let first = oneofs.entry(oneof.name().to_owned()).or_insert_with(|| written.clone());
            if first.number() != written.number()
                && (first.oneof().is_none() || first.oneof() != written.oneof())
            {
                let shared = format!("the oneof `{}` with `{}`", oneof.name(), first.name());
                self.report(
                    read.full_name(),
                    [
                        &format!("the field now shares {shared}, but old records can set both"),
                        "keep it outside that oneof",
                    ],
                    [&format!("the field no longer shares {shared}"), "keep both in one oneof"],
                );
            }
        }
        for written in Field::declared(writer).filter(|field| unmatched.contains_key(&field.number())) {
            let Some(oneof) = written.oneof() else { continue };
            let effect = format!("the oneof `{}`, which would appear to be unset", oneof.name());
            self.report(
                written.full_name(),
                [&format!("the field was removed from {effect}"), "keep the field and mark it as deprecated"],
                [&format!("the field was added to {effect}"), "add it outside the oneof"],
            );
        }
    }

    fn fields(&mut self, reader: &Field, writer: &Field) {
        let readable = match reader.map().zip(writer.map()) {
            Some((read, written)) => self.types(&read.0, &written.0) && self.types(&read.1, &written.1),
            None => (reader.is_repeated() || !writer.is_repeated()) && self.types(reader, writer),
        };
        if !readable {
            let (old, new) = self.check.pick((writer, reader), (reader, writer));
            let number = new.number();
            let before = describe(old);
            self.check.report(
                new.full_name(),
                format!("field {number} changed from `{before}` to `{}`", describe(new)),
                format!("keep `{before}`, or give the field a new number and reserve {number}"),
            );
        }
    }

    fn types(&mut self, reader: &Field, writer: &Field) -> bool {
        match (reader.kind(), writer.kind()) {
            (Kind::Message(read), Kind::Message(written)) => {
                // A map has the encoding of a list of messages, whatever their name.
                let same = has_same_name(&read, &written) || read.is_map_entry() || written.is_map_entry();
                if same {
                    self.enqueue(read, written);
                }
                same && reader.is_group() == writer.is_group()
            }
            (Kind::Enum(read), Kind::Enum(written)) => {
                self.enums(&read, &written);
                true
            }
            (read, written) => holds(&read, &written),
        }
    }

    /// Records hold only the number, so a name with another number would be read as another value.
    fn enums(&mut self, reader: &EnumDescriptor, writer: &EnumDescriptor) {
        let is_new = self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned()));
        if !is_new || !self.check.spend(writer.values().len()) {
            return;
        }
        for written in writer.values() {
            let read = reader.get_value_by_name(written.name());
            let Some(read) = read.filter(|read| read.number() != written.number()) else { continue };
            let (old, new) = self.check.pick((&written, &read), (&read, &written));
            let problem = format!("the value's number changed from {} to {}", old.number(), new.number());
            self.check.report(new.full_name(), problem, "keep its number");
        }
    }
}

/// Ignores the package, because an imported message can move to another one.
fn has_same_name(a: &MessageDescriptor, b: &MessageDescriptor) -> bool {
    let [first, second] = [a, b].map(|message| {
        let name = message.full_name();
        name.strip_prefix(message.package_name()).unwrap_or(name).trim_start_matches('.')
    });
    first == second || a.full_name() == b.full_name()
}

/// Returns whether a scalar type has the encoding of another, and holds all of its values. An enum is an `int32`.
fn holds(reader: &Kind, writer: &Kind) -> bool {
    reader == writer
        || matches!(
            (reader, writer),
            (Kind::Int32 | Kind::Enum(_) | Kind::Int64, Kind::Bool | Kind::Int32 | Kind::Enum(_))
                | (Kind::Uint32 | Kind::Uint64 | Kind::Int64, Kind::Bool | Kind::Uint32)
                | (Kind::Sint64, Kind::Sint32)
                | (Kind::Bytes, Kind::String)
        )
}

/// Returns whether two fields with the same number are different fields, and not one that was renamed.
///
/// That is so if both names remain, or if one has moved to another number with its type. A field may be renamed so that a new
/// one of another type can have its name.
fn is_renumbered(
    reader: &MessageDescriptor,
    read: &Field,
    writer: &MessageDescriptor,
    written: &Field,
) -> bool {
    let namesake =
        |message: &MessageDescriptor, field: &Field| message.get_field_by_name(field.name()).map(Field::Own);
    read.name() != written.name()
        && match (namesake(reader, written), namesake(writer, read)) {
            (Some(_), Some(_)) => true,
            (Some(moved), None) => describe(&moved) == describe(written),
            (None, Some(moved)) => describe(&moved) == describe(read),
            (None, None) => false,
        }
}

fn describe(field: &Field) -> String {
    if let Some((key, value)) = field.map() {
        return format!("map<{}, {}>", type_name(&key.kind()), type_name(&value.kind()));
    }
    let label = if field.is_repeated() { "repeated " } else { "" };
    format!("{label}{}{}", if field.is_group() { "group " } else { "" }, type_name(&field.kind()))
}
