//! Parses a pattern into a tree. A construct whose meaning in Oniguruma this parser does not know is unsupported.

mod brackets;

use super::{
    Problem::{self, Invalid, Unsupported},
    classes,
};
use brackets::Item;
use regex_syntax::hir::ClassUnicode;
use std::rc::Rc;

/// Oniguruma's limit for a count in braces.
const COUNT_MAX: usize = 100_000;
/// Limits the recursion of the parser, the compiler and the matcher.
const DEPTH_MAX: usize = 250;

/// The flags that `(?imsx)` can change.
#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) ignores_case: bool,
    pub(super) is_extended: bool,
    pub(super) dot_matches_newline: bool,
    pub(super) anchors_match_lines: bool,
}

/// A condition on a position.
#[derive(Clone, Copy)]
pub(super) enum Anchor {
    TextStart,
    TextEnd,
    /// The end, or before a final newline.
    LastLineEnd,
    LineStart,
    LineEnd,
    WordBoundary,
    NoWordBoundary,
}

/// A part of a pattern. Groups count from 0.
pub(super) enum Tree {
    Literal { text: String, ignores_case: bool },
    Class(Rc<ClassUnicode>),
    Anchor(Anchor),
    Backreference { group: usize, ignores_case: bool },
    Sequence(Vec<Tree>),
    Alternatives(Vec<Tree>),
    Group(usize, Box<Tree>),
    Atomic(Box<Tree>),
    Look { is_behind: bool, is_negated: bool, inner: Box<Tree> },
    Repeat { min: usize, max: Option<usize>, is_lazy: bool, inner: Box<Tree> },
}

/// Returns the tree, and the name of each group.
pub(super) fn parse(pattern: &str, options: Options) -> Result<(Tree, Vec<Option<String>>), Problem> {
    let mut parser = Parser { rest: pattern, options, names: Vec::new(), depth: 0 };
    let tree = parser.alternatives()?;
    if parser.rest.is_empty() { Ok((tree, parser.names)) } else { Err(Invalid("a `)` has no `(`")) }
}

struct Parser<'p> {
    rest: &'p str,
    options: Options,
    names: Vec<Option<String>>,
    depth: usize,
}

impl<'p> Parser<'p> {
    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Result<char, Problem> {
        let mut characters = self.rest.chars();
        let next = characters.next().ok_or(Invalid("the pattern is incomplete"))?;
        self.rest = characters.as_str();
        Ok(next)
    }

    /// Consumes the text up to and including `end`, and returns it without `end`.
    fn until(&mut self, end: char) -> Result<&'p str, Problem> {
        let (text, rest) = self.rest.split_once(end).ok_or(Invalid("the pattern is incomplete"))?;
        self.rest = rest;
        Ok(text)
    }

    fn skip_comments(&mut self) -> Result<(), Problem> {
        loop {
            if self.options.is_extended {
                self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r', '\u{c}']);
            }
            if self.options.is_extended && self.skip("#") {
                self.rest = self.rest.split_once('\n').map_or("", |parts| parts.1);
            } else if self.skip("(?#") {
                self.until(')')?;
            } else {
                return Ok(());
            }
        }
    }

    fn alternatives(&mut self) -> Result<Tree, Problem> {
        let mut branches = vec![self.sequence()?];
        while self.skip("|") {
            branches.push(self.sequence()?);
        }
        Ok(Tree::Alternatives(branches))
    }

    fn sequence(&mut self) -> Result<Tree, Problem> {
        let mut items = Vec::new();
        loop {
            self.skip_comments()?;
            if self.rest.is_empty() || self.rest.starts_with(['|', ')']) {
                return Ok(Tree::Sequence(items));
            }
            let Some(atom) = self.atom()? else { continue };
            // One character of the text can match several of a literal, such as `ß` and `ss`.
            match (items.last_mut(), self.repetitions(atom)?) {
                (
                    Some(Tree::Literal { text, ignores_case }),
                    Tree::Literal { text: more, ignores_case: same },
                ) if *ignores_case == same => {
                    *text += &more;
                }
                (_, item) => items.push(item),
            }
        }
    }

    fn repetitions(&mut self, mut tree: Tree) -> Result<Tree, Problem> {
        for _ in self.depth..DEPTH_MAX {
            self.skip_comments()?;
            let Some((min, max)) = self.quantifier()? else { return Ok(tree) };
            let is_lazy = self.skip("?");
            tree = Tree::Repeat { min, max, is_lazy, inner: tree.into() };
            if !is_lazy && self.skip("+") {
                tree = Tree::Atomic(tree.into());
            }
        }
        Err(Unsupported("deep nesting"))
    }

    /// Returns the minimum and the maximum count. A brace that does not start a count is a literal.
    fn quantifier(&mut self) -> Result<Option<(usize, Option<usize>)>, Problem> {
        for (symbol, min, max) in [("*", 0, None), ("+", 1, None), ("?", 0, Some(1))] {
            if self.skip(symbol) {
                return Ok(Some((min, max)));
            }
        }
        let Some((counts, rest)) = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) else {
            return Ok(None);
        };
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        if min.is_empty() || !min.bytes().chain(max.bytes()).all(|byte| byte.is_ascii_digit()) {
            return Ok(None);
        }
        self.rest = rest;
        let count = |digits: &str| {
            digits.parse().ok().filter(|&count| count <= COUNT_MAX).ok_or(Invalid("a count is too large"))
        };
        let min = count(min)?;
        match Some(max).filter(|max| !max.is_empty()).map(count).transpose()? {
            Some(max) if max < min => Err(Invalid("a maximum count is below its minimum")),
            max => Ok(Some((min, max))),
        }
    }

    /// Returns `None` for `(?flags)`, which only changes the options.
    fn atom(&mut self) -> Result<Option<Tree>, Problem> {
        if self.quantifier()?.is_some() {
            return Err(Invalid("a quantifier has nothing to repeat"));
        }
        let lines = self.options.anchors_match_lines;
        Ok(Some(match self.next()? {
            '(' => return self.group(),
            '[' => self.bracket()?,
            '\\' => self.escape()?,
            '.' => any_character(self.options.dot_matches_newline),
            '^' => Tree::Anchor(if lines { Anchor::LineStart } else { Anchor::TextStart }),
            '$' => Tree::Anchor(if lines { Anchor::LineEnd } else { Anchor::LastLineEnd }),
            character => self.literal(character),
        }))
    }

    fn literal(&self, character: char) -> Tree {
        Tree::Literal { text: character.into(), ignores_case: self.options.ignores_case }
    }

    fn group(&mut self) -> Result<Option<Tree>, Problem> {
        let outer = self.options;
        for (opening, is_behind, is_negated) in
            [("?=", false, false), ("?!", false, true), ("?<=", true, false), ("?<!", true, true)]
        {
            if self.skip(opening) {
                let groups = self.names.len();
                let inner = self.body(outer)?.into();
                if is_behind && is_negated && self.names.len() > groups {
                    return Err(Invalid("a negative lookbehind cannot capture"));
                }
                return Ok(Some(Tree::Look { is_behind, is_negated, inner }));
            }
        }
        let name = if self.skip("?>") {
            return Ok(Some(Tree::Atomic(self.body(outer)?.into())));
        } else if self.skip("?<") || self.skip("?P<") {
            Some(self.group_name('>')?)
        } else if self.skip("?'") {
            Some(self.group_name('\'')?)
        } else if self.skip("?") {
            return if self.flags()? { self.body(outer).map(Some) } else { Ok(None) };
        } else if self.rest.starts_with('*') {
            return Err(Unsupported("a callout"));
        } else {
            None
        };
        let group = self.names.len();
        self.names.push(name);
        Ok(Some(Tree::Group(group, self.body(outer)?.into())))
    }

    fn group_name(&mut self, end: char) -> Result<String, Problem> {
        let name = self.until(end)?;
        let is_valid =
            name.starts_with(|first: char| first.is_alphabetic() || first == '_') && !name.contains(')');
        if is_valid { Ok(name.into()) } else { Err(Invalid("a group's name must start with a letter")) }
    }

    /// Parses the contents of a group and its `)`, and restores the options.
    fn body(&mut self, outer: Options) -> Result<Tree, Problem> {
        self.depth += 1;
        if self.depth == DEPTH_MAX {
            return Err(Unsupported("deep nesting"));
        }
        let inner = self.alternatives()?;
        self.depth -= 1;
        self.options = outer;
        if self.skip(")") { Ok(inner) } else { Err(Invalid("a `(` has no `)`")) }
    }

    /// Applies the flags after `(?`, and returns whether a body follows them.
    fn flags(&mut self) -> Result<bool, Problem> {
        if self.rest.starts_with(')') {
            return Err(Invalid("`(?)` has no flags"));
        }
        let mut is_on = true;
        loop {
            match self.next()? {
                '-' => is_on = false,
                'i' => self.options.ignores_case = is_on,
                'x' => self.options.is_extended = is_on,
                's' => self.options.dot_matches_newline = is_on,
                'm' => self.options.anchors_match_lines = is_on,
                ':' => return Ok(true),
                ')' => return Ok(false),
                _ => return Err(Unsupported("an unknown kind of group")),
            }
        }
    }

    /// Parses what follows a backslash outside brackets.
    fn escape(&mut self) -> Result<Tree, Problem> {
        let ignores_case = self.options.ignores_case;
        let before = self.rest;
        Ok(match self.next()? {
            'A' => Tree::Anchor(Anchor::TextStart),
            'z' => Tree::Anchor(Anchor::TextEnd),
            'Z' => Tree::Anchor(Anchor::LastLineEnd),
            'b' => Tree::Anchor(Anchor::WordBoundary),
            'B' => Tree::Anchor(Anchor::NoWordBoundary),
            letter @ ('N' | 'O') => any_character(letter == 'O'),
            letter @ ('w' | 'W') => {
                Tree::Class(classes::negate_if(letter == 'W', classes::word().clone()).into())
            }
            'Q' => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                if rest.starts_with(['*', '+', '?', '{']) {
                    return Err(Unsupported(r"a quantifier after \E"));
                }
                Tree::Sequence(quoted.chars().map(|character| self.literal(character)).collect())
            }
            digit @ '1'..='9' if !self.rest.starts_with(|next: char| next.is_ascii_digit()) => {
                Tree::Backreference { group: ('1'..digit).count(), ignores_case }
            }
            'k' if self.skip("<") => {
                let name = self.until('>')?;
                let mut groups =
                    self.names.iter().enumerate().filter(|(_, other)| other.as_deref() == Some(name));
                match (groups.next(), groups.next()) {
                    (Some((group, _)), None) => Tree::Backreference { group, ignores_case },
                    _ => return Err(Unsupported(r"\k without exactly one earlier group of that name")),
                }
            }
            'G' | 'K' | 'R' | 'X' | 'Y' | 'g' | 'k' | 'y' => {
                return Err(Unsupported(r"\G, \K, \R, \X, \Y, \g, \k or \y"));
            }
            _ => {
                self.rest = before;
                match self.escaped_item()? {
                    Item::Character(character) => self.literal(character),
                    Item::Class(class) => Tree::Class(class.into()),
                }
            }
        })
    }
}

fn any_character(includes_newline: bool) -> Tree {
    let excluded = if includes_newline { ClassUnicode::empty() } else { classes::range('\n', '\n') };
    Tree::Class(classes::negate_if(true, excluded).into())
}
