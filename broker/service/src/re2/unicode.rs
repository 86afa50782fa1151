//! The ASCII part of Unicode's general categories and scripts. Topic names have no other characters.

/// The categories and scripts without an ASCII character. Historic and rare scripts are left out.
const WITHOUT_ASCII: &str = "Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pf Pi So Zl Zp Arabic Armenian Bengali Bopomofo Cyrillic \
    Devanagari Ethiopic Georgian Greek Gujarati Gurmukhi Han Hangul Hebrew Hiragana Inherited Kannada Katakana Khmer Lao \
    Malayalam Mongolian Myanmar Oriya Sinhala Tamil Telugu Thaana Thai Tibetan";

/// Returns the first and last character of each range of a class, or `None` if its name is unknown.
pub(super) fn ranges(name: &str, is_negated: bool) -> Option<Vec<[char; 2]>> {
    let is_member = |character: char| match name {
        "" => false,
        "Any" => true,
        "Latin" => character.is_ascii_alphabetic(),
        "Common" => !character.is_ascii_alphabetic(),
        _ => category(character).starts_with(name),
    };
    if !('\0'..='\x7f').any(is_member) && !WITHOUT_ASCII.split(' ').any(|known| known == name) {
        return None;
    }
    let mut ranges: Vec<[char; 2]> = Vec::new();
    for character in ('\0'..='\x7f').filter(|character| is_member(*character) != is_negated) {
        match ranges.last_mut() {
            Some([_, last]) if u32::from(*last) + 1 == u32::from(character) => *last = character,
            _ => ranges.push([character; 2]),
        }
    }
    // The syntax has no empty class, so every class includes the noncharacter `char::MAX`.
    ranges.push([if is_negated == (name == "Any") { char::MAX } else { '\u{80}' }, char::MAX]);
    Some(ranges)
}

fn category(ascii: char) -> &'static str {
    match ascii {
        'A'..='Z' => "Lu",
        'a'..='z' => "Ll",
        '0'..='9' => "Nd",
        '_' => "Pc",
        '-' => "Pd",
        '(' | '[' | '{' => "Ps",
        ')' | ']' | '}' => "Pe",
        '$' => "Sc",
        '^' | '`' => "Sk",
        '+' | '<' | '=' | '>' | '|' | '~' => "Sm",
        ' ' => "Zs",
        _ if ascii.is_ascii_control() => "Cc",
        _ => "Po",
    }
}
