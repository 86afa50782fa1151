//! Parses classes in brackets, and the escape sequences that stand for a character or a class.

use super::{Parser, Tree};
use crate::jq::regex::{
    Problem::{self, Invalid, Unsupported},
    classes,
};
use regex_syntax::hir::ClassUnicode;

/// What an escape sequence or a member of a bracket stands for.
pub(super) enum Item {
    Character(char),
    Class(ClassUnicode),
}

impl Parser<'_> {
    /// Parses the escape sequences that brackets also allow. Any other escaped character stands for itself.
    pub(super) fn escaped_item(&mut self) -> Result<Item, Problem> {
        let class = |is_negated, class: Option<ClassUnicode>| {
            Ok(Item::Class(classes::negate_if(is_negated, class.ok_or(Unsupported("an unknown property"))?)))
        };
        Ok(Item::Character(match self.next()? {
            letter @ ('d' | 'D') => return class(letter == 'D', classes::posix("digit")),
            letter @ ('s' | 'S') => return class(letter == 'S', classes::posix("space")),
            letter @ ('w' | 'W') => return class(letter == 'W', classes::posix("word")),
            letter @ ('p' | 'P') if self.skip("{") => {
                return class((letter == 'P') != self.skip("^"), classes::property(self.until('}')?));
            }
            'a' => '\u{7}',
            'b' => '\u{8}',
            'e' => '\u{1b}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'x' | 'u' if self.skip("{") => {
                let code = u32::from_str_radix(self.until('}')?, 16).ok();
                code.and_then(char::from_u32).ok_or(Unsupported("an unknown code point"))?
            }
            'u' => self.four_digit_code().unwrap_or('u'),
            'x' => self.two_digit_code(16)?,
            '0' => self.two_digit_code(8)?,
            '1'..='9' | 'c' | 'o' => return Err(Unsupported("an octal or control escape")),
            other => other,
        }))
    }

    /// Parses the digits after `\u`. jq reads them as text, so that `[\u0000-\u001f]` would match digits and most letters.
    fn four_digit_code(&mut self) -> Option<char> {
        let (digits, rest) = self.rest.split_at_checked(4)?;
        let code = u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?;
        let character = char::from_u32(code)?;
        self.rest = rest;
        Some(character)
    }

    /// Parses up to two digits as a code point, which deployed functions may rely on. Oniguruma reads a code above 127 as one
    /// byte of UTF-8, so two codes that start such a sequence are ambiguous.
    fn two_digit_code(&mut self, radix: u32) -> Result<char, Problem> {
        let mut code = 0;
        for _ in 0..2 {
            let Some(digit) = self.rest.chars().next().and_then(|digit| digit.to_digit(radix)) else { break };
            code = code * radix + digit;
            self.next()?;
        }
        let next_digits = self.rest.strip_prefix(r"\x").unwrap_or_default();
        if code >= 0xc2 && next_digits.starts_with(['8', '9', 'a', 'b', 'A', 'B']) {
            return Err(Unsupported(r"bytes of UTF-8 instead of \x{...}"));
        }
        char::from_u32(code).ok_or(Unsupported("an unknown code point"))
    }

    /// Parses what follows a `[`.
    pub(super) fn bracket(&mut self) -> Result<Tree, Problem> {
        let is_negated = self.skip("^");
        let mut class = ClassUnicode::empty();
        loop {
            let first = self.member()?;
            let is_range =
                !self.rest.starts_with("-]") && matches!(first, Item::Character(_)) && self.skip("-");
            class.union(&match (first, is_range.then(|| self.member()).transpose()?) {
                (Item::Class(named), _) => named,
                (Item::Character(only), None) => classes::range(only, only),
                (Item::Character(first), Some(Item::Character(last))) if first <= last => {
                    classes::range(first, last)
                }
                _ => return Err(Invalid("a range in brackets is invalid")),
            });
            if self.skip("]") {
                break;
            }
        }
        if self.options.ignores_case {
            class.case_fold_simple();
        }
        // Without case, `[ß]` also matches `ss`.
        let has_expansions = self.options.ignores_case && !is_negated;
        let expansions = if has_expansions { classes::expansions(&class) } else { Default::default() };
        let single = Tree::Class(classes::negate_if(is_negated, class).into());
        if expansions.is_empty() {
            return Ok(single);
        }
        let literals = expansions.into_iter().map(|text| Tree::Literal { text, ignores_case: true });
        Ok(Tree::Alternatives([single].into_iter().chain(literals).collect()))
    }

    fn member(&mut self) -> Result<Item, Problem> {
        let named = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]"));
        if let Some((name, rest)) = named.filter(|(name, _)| !name.contains(']')) {
            self.rest = rest;
            let class = classes::posix(name.strip_prefix('^').unwrap_or(name));
            let class = class.ok_or(Unsupported("an unknown class in brackets"))?;
            return Ok(Item::Class(classes::negate_if(name.starts_with('^'), class)));
        }
        match self.next()? {
            '\\' => self.escaped_item(),
            character => Ok(Item::Character(character)),
        }
    }
}
