//! Compiles the patterns of Kafka clients, which use RE2's syntax. `regex-lite` reads groups, flags and operators in the same
//! way, but not escapes, character classes and literal braces, so this module rewrites those.

mod unicode;

use regex_lite::{Regex, RegexBuilder};

/// Compiles a pattern that must match a whole name.
///
/// # Errors
/// The pattern is invalid, or its compiled form exceeds `bytes_max`.
pub fn compile(pattern: &str, bytes_max: usize) -> Result<Regex, String> {
    let pattern = Parser { rest: pattern }.translate()?;
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(bytes_max).build();
    // Compile it alone first, so that an unbalanced parenthesis cannot close the group around it.
    build(&pattern).and_then(|_| build(&format!("^(?:{pattern})$"))).map_err(|error| error.to_string())
}

/// Writes a character so that it has no special meaning, inside or outside a class.
fn literal(character: char) -> String {
    // After `(?i)`, `regex-lite` rejects an escaped letter as the end of a range.
    if character.is_ascii_alphabetic() {
        return character.into();
    }
    format!(r"\x{{{:x}}}", u32::from(character))
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn translate(mut self) -> Result<String, String> {
        let mut output = String::new();
        while !self.rest.is_empty() {
            output += &self.token()?;
        }
        Ok(output)
    }

    fn token(&mut self) -> Result<String, String> {
        if let Some(same) = self.any_of(&[r"\A", r"\z", r"\b", r"\B"]).or_else(|| self.repetition()) {
            Ok(same.into())
        } else if let Some(items) = self.escaped_class()? {
            Ok(format!("[{items}]"))
        } else if self.skip("[") {
            self.bracketed_class()
        } else if self.skip(r"\Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            Ok(quoted.chars().map(literal).collect())
        } else if self.skip("(?)") {
            Ok(String::new())
        } else if self.skip(r"\C") {
            Ok("(?s:.)".into())
        } else if self.any_of(&["(?P<", "(?<"]).is_some() {
            let is_name =
                |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
            self.until(">").filter(is_name).ok_or("invalid group name, or unsupported look-behind")?;
            Ok("(?:".into())
        } else if self.rest.starts_with(['\\', '{']) {
            self.character().map(literal)
        } else {
            self.take().map(String::from)
        }
    }

    /// Reads `{n}`, `{n,}` or `{n,m}`. Any other brace is a literal.
    fn repetition(&mut self) -> Option<&'a str> {
        let inner = self.rest.strip_prefix('{')?;
        let (counts, after) = inner.split_at(inner.find(|c: char| !c.is_ascii_digit() && c != ',')?);
        let is_count = |text: &str| text == "0" || !(text.starts_with('0') || text.contains(','));
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        (after.starts_with('}') && !min.is_empty() && is_count(min) && is_count(max))
            .then(|| self.advance(counts.len() + 2))
    }

    /// Reads a class after its `[`. A leading `]` is a literal, and so is a `-` that is not between two characters.
    fn bracketed_class(&mut self) -> Result<String, String> {
        let negation = self.any_of(&["^"]).unwrap_or_default();
        let mut items = String::new();
        while items.is_empty() || !self.skip("]") {
            if let Some(end) = self.rest.strip_prefix("[:").and_then(|rest| rest.find(":]")) {
                items += self.advance(end + "[::]".len());
            } else if let Some(class) = self.escaped_class()? {
                items += &class;
            } else {
                items += &literal(self.character()?);
                if !self.rest.starts_with("-]") && self.skip("-") {
                    items.push('-');
                    items += &literal(self.character()?);
                }
            }
        }
        Ok(format!("[{negation}{items}]"))
    }

    /// Reads a class such as `\w` or `\p{Lu}`, and returns it as items for a bracketed class.
    fn escaped_class(&mut self) -> Result<Option<String>, String> {
        let Some(escape) = self.any_of(&[r"\p", r"\P"]) else {
            return Ok(self.any_of(&[r"\d", r"\D", r"\s", r"\S", r"\w", r"\W"]).map(String::from));
        };
        let (has_caret, name) = match self.skip("{") {
            true => {
                (self.skip("^"), self.until("}").ok_or("a Unicode class has no closing brace")?.to_owned())
            }
            false => (false, self.take()?.to_string()),
        };
        let ranges = unicode::ranges(&name, has_caret != (escape == r"\P")).ok_or("unknown Unicode class")?;
        Ok(Some(ranges.into_iter().map(|range| range.map(literal).join("-")).collect()))
    }

    /// Reads one character, which may be escaped.
    fn character(&mut self) -> Result<char, String> {
        if !self.skip(r"\") {
            return self.take();
        }
        let from_digits = |digits: &str, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?);
        let octal_digits = self.rest.chars().take(3).take_while(|c| c.is_digit(8)).count();
        // Except for zero, a single digit would be a backreference.
        let character = if octal_digits > 1 || self.rest.starts_with('0') {
            from_digits(self.advance(octal_digits), 8)
        } else {
            match self.take()? {
                'x' if self.skip("{") => self.until("}").and_then(|digits| from_digits(digits, 16)),
                'x' => from_digits(self.advance(2), 16),
                // Not in RE2, but a stored subscription may have it.
                'u' => from_digits(self.advance(4), 16),
                'a' => Some('\x07'),
                'f' => Some('\x0c'),
                'n' => Some('\n'),
                'r' => Some('\r'),
                't' => Some('\t'),
                'v' => Some('\x0b'),
                other => (!other.is_ascii_alphanumeric()).then_some(other),
            }
        };
        character.ok_or_else(|| "invalid escape sequence".into())
    }

    fn take(&mut self) -> Result<char, String> {
        let first =
            self.rest.chars().next().ok_or("it ends within an escape sequence or a character class")?;
        self.advance(first.len_utf8());
        Ok(first)
    }

    /// Reads this many bytes, or nothing if they do not end at a character boundary.
    fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or(("", self.rest));
        self.rest = rest;
        taken
    }

    fn any_of(&mut self, prefixes: &[&str]) -> Option<&'a str> {
        let found = prefixes.iter().find(|prefix| self.rest.starts_with(**prefix))?;
        Some(self.advance(found.len()))
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.any_of(&[prefix]).is_some()
    }

    /// Reads past `end`, and returns the text before it.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::compile;

    #[test]
    fn patterns_have_their_meaning_in_re2() {
        for (pattern, matching, other) in [
            (r"\Qa.\E.*", "a.b", "axb"),
            (r"a\Q.*", "a.*", "ab"),
            (r"\Qab\E+", "abb", "abab"),
            (r"[\w-.]+", "a-b.c", "a/b"),
            (r"[]a[&&~~]+", "][&~a", "b"),
            (r"[+--x-]+", ",-x", "."),
            (r"[^[:digit:]_]", "a", "1"),
            (r"a{2}{env}b{,1}", "aa{env}b{,1}", "aab"),
            (r"\141\x62\x{63}\_\<\C", "abc_<d", "abc_d"),
            (r"\p{Lu}\pL\PL[\pN\p{Pd}]\p{^Greek}", "Ab.-c", "ab.-c"),
            (r"(?i)[a-c](?)\p{Lu}", "Bx", "dx"),
            (r"(?i)(?P<1st>a)|b", "A", "ab"),
        ] {
            let regex = compile(pattern, 1 << 16).expect(pattern);
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for pattern in r"a)|(b [a [] [z-a] [a-\w] \ (a)\1 \xé \p{Alpha} \p{} (?<=a)b [[:nothing:]]".split(' ')
        {
            assert!(compile(pattern, 1 << 16).is_err(), "{pattern}");
        }
    }
}
