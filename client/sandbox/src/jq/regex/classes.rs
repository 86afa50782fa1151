//! Character classes and case folding. The Unicode tables are those of `regex-syntax`.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};
use std::{
    collections::BTreeSet,
    sync::{LazyLock, OnceLock},
};

/// The classes that have the same name in `[[:name:]]` and `\p{name}`, in the syntax of `regex-syntax`.
const POSIX: [(&str, &str); 14] = [
    ("alnum", r"[\p{Alphabetic}\d]"),
    ("alpha", r"\p{Alphabetic}"),
    ("ascii", r"\p{ASCII}"),
    ("blank", r"[\t\p{Zs}]"),
    ("cntrl", r"\p{Cc}"),
    ("digit", r"\d"),
    ("graph", r"[^\s\p{Cc}\p{Cn}]"),
    ("lower", r"\p{Lowercase}"),
    ("print", r"[^\p{Cc}\p{Cn}]"),
    ("punct", r"[\p{P}\p{S}]"),
    ("space", r"\s"),
    ("upper", r"\p{Uppercase}"),
    ("word", r"[\p{Alphabetic}\p{M}\d\p{Pc}]"),
    ("xdigit", r"[0-9A-Fa-f]"),
];

static WORD: LazyLock<ClassUnicode> = LazyLock::new(|| {
    let mut class = posix("word").unwrap_or_else(ClassUnicode::empty);
    "²³¹¼½¾".chars().for_each(|number| class.union(&range(number, number)));
    class
});

fn parse(pattern: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(pattern).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        _ => None,
    }
}

pub(super) fn range(first: char, last: char) -> ClassUnicode {
    ClassUnicode::new([ClassUnicodeRange::new(first, last)])
}

/// Returns the class, or its complement.
pub(super) fn negate_if(is_negated: bool, mut class: ClassUnicode) -> ClassUnicode {
    if is_negated {
        class.negate();
    }
    class
}

/// Returns the class `[[:name:]]`.
pub(super) fn posix(name: &str) -> Option<ClassUnicode> {
    static PARSED: [OnceLock<Option<ClassUnicode>>; POSIX.len()] = [const { OnceLock::new() }; POSIX.len()];
    let (entry, parsed) = POSIX.iter().zip(&PARSED).find(|(entry, _)| entry.0 == name)?;
    parsed.get_or_init(|| parse(entry.1)).clone()
}

/// Returns the class `\p{name}`.
pub(super) fn property(name: &str) -> Option<ClassUnicode> {
    let name = name.to_ascii_lowercase();
    let posix = if name == "punct" { None } else { posix(&name) };
    posix.or_else(|| parse(&format!(r"\p{{{name}}}")))
}

/// Returns the class `\w` outside brackets, where Oniguruma adds the superscripts and fractions of Latin-1.
pub(super) fn word() -> &'static ClassUnicode {
    &WORD
}

pub(super) fn contains(class: &ClassUnicode, character: char) -> bool {
    let ranges = class.ranges();
    ranges
        .get(ranges.partition_point(|range| range.end() < character))
        .is_some_and(|range| range.start() <= character)
}

/// Returns the folded forms of the class's members that fold to several characters.
pub(super) fn expansions(class: &ClassUnicode) -> BTreeSet<String> {
    let candidates =
        ['ß'..='\u{587}', '\u{1e96}'..='\u{1ffc}', '\u{fb00}'..='\u{fb17}'].into_iter().flatten();
    let members = candidates.filter(|&character| contains(class, character) && fold(character).count() > 1);
    members.map(|character| fold(character).collect()).collect()
}

/// Returns the characters by which a match without case compares, such as `ss` for `ß`.
pub(super) fn fold(character: char) -> impl Iterator<Item = char> {
    // The dotless i is the one letter that differs from its uppercase form's lowercase form.
    let is_dotless = character == 'ı';
    let folded = character.to_lowercase().flat_map(char::to_uppercase).flat_map(char::to_lowercase);
    folded.map(move |folded| if is_dotless { character } else { folded })
}
