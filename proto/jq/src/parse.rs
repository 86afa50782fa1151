//! Parses jq's grammar into jaq's syntax tree.
//!
//! jaq's own parser lacks some forms, and gives `%` and `//` another precedence. This one also accepts everything that jaq's
//! does, such as `1 < 2 == true` and `def @name`, because deployed functions may use it.

use crate::{
    scanner::Scanner,
    tree::{self, Node, binary, bind, call, pipe, step, string},
};
use cairn_pool::Jq;
use jaq_core::{
    load::{
        Arena,
        lex::StrPart,
        parse::{BinaryOp, Def, Pattern, Term},
    },
    ops::{Cmp, Math},
    path::{Opt, Part},
};
use std::collections::HashSet;

/// The error is a message for the user.
pub type Parsed<T> = Result<T, String>;

/// Each operator with jq's precedence. A symbol comes before those that are its prefix.
const OPERATORS: [(&str, u8, BinaryOp<&str>); 22] = [
    ("==", 6, BinaryOp::Cmp(Cmp::Eq)),
    ("!=", 6, BinaryOp::Cmp(Cmp::Ne)),
    ("<=", 7, BinaryOp::Cmp(Cmp::Le)),
    (">=", 7, BinaryOp::Cmp(Cmp::Ge)),
    ("<", 7, BinaryOp::Cmp(Cmp::Lt)),
    (">", 7, BinaryOp::Cmp(Cmp::Gt)),
    ("=", 2, BinaryOp::Assign),
    ("|=", 2, BinaryOp::Update),
    ("//=", 2, BinaryOp::UpdateAlt),
    ("+=", 2, BinaryOp::UpdateMath(Math::Add)),
    ("-=", 2, BinaryOp::UpdateMath(Math::Sub)),
    ("*=", 2, BinaryOp::UpdateMath(Math::Mul)),
    ("/=", 2, BinaryOp::UpdateMath(Math::Div)),
    ("%=", 2, BinaryOp::UpdateMath(Math::Rem)),
    ("//", 1, BinaryOp::Alt),
    ("or", 4, BinaryOp::Or),
    ("and", 5, BinaryOp::And),
    ("+", 8, BinaryOp::Math(Math::Add)),
    ("-", 8, BinaryOp::Math(Math::Sub)),
    ("*", 9, BinaryOp::Math(Math::Mul)),
    ("/", 9, BinaryOp::Math(Math::Div)),
    ("%", 9, BinaryOp::Math(Math::Rem)),
];

/// Operators up to this precedence associate to the right.
const RIGHT_ASSOCIATIVE_MAX: u8 = 2;

/// The greatest height of a [`bounded`] tree. It also limits the parser's recursion.
const HEIGHT_MAX: usize = 4096;
/// The greatest size of a [`bounded`] tree. Only the copies that `?//` makes can reach it within a function's 64 KiB.
const SIZE_MAX: usize = 300_000;
/// What a level of a pattern adds to the height. Each level visits all variables below it, so patterns must stay shallow.
const PATTERN_HEIGHT: usize = 64;

/// How tightly `//` and `%` bind.
#[derive(Clone, Copy)]
pub enum Precedence {
    /// As in jq.
    Jq,
    /// As in release 0.1.1: `//` binds more tightly than the assignments, and `%` more tightly than `*` and `/`.
    Jaq,
}

impl Precedence {
    /// A worker of release 0.1.1 also runs a definition whose numbers are strings, and all workers must compute the same (decision 084).
    #[must_use]
    pub fn of(code: &Jq) -> Self {
        if code.numbers_as_strings { Self::Jaq } else { Self::Jq }
    }
}

/// Parses a whole expression. `arena` stores the literals that are not in the source.
pub fn expression<'s>(source: &'s str, precedence: Precedence, arena: &'s Arena) -> Parsed<Node<'s>> {
    Parser::new(source, precedence, arena).expression()
}

/// Like [`expression`], for a process that must survive any text. Returns `None` if the tree would be too high or too large.
pub(crate) fn bounded<'s>(
    source: &'s str,
    precedence: Precedence,
    arena: &'s Arena,
) -> Option<Parsed<Node<'s>>> {
    let mut parser = Parser { is_bounded: true, ..Parser::new(source, precedence, arena) };
    let parsed = parser.expression();
    (!parser.exceeds_limits()).then_some(parsed)
}

/// Parses the definition that `source` starts with, after its keyword `def`.
pub fn definition<'s>(source: &'s str, arena: &'s Arena) -> Parsed<Def<&'s str>> {
    Parser::new(source, Precedence::Jq, arena).definition()
}

struct Parser<'s> {
    input: Scanner<'s>,
    precedence: Precedence,
    arena: &'s Arena,
    is_bounded: bool,
    /// The number of levels above the current term.
    depth: usize,
    /// `depth` plus the height of what the current level has parsed so far.
    height: usize,
    /// Estimates the number of nodes.
    size: usize,
}

impl<'s> Parser<'s> {
    fn new(source: &'s str, precedence: Precedence, arena: &'s Arena) -> Self {
        let input = Scanner::new(source.strip_prefix('\u{feff}').unwrap_or(source));
        Self { input, precedence, arena, is_bounded: false, depth: 0, height: 0, size: 0 }
    }

    fn expression(&mut self) -> Parsed<Node<'s>> {
        if ["import", "include", "module"].iter().any(|keyword| self.input.skip(keyword)) {
            return Err("a function cannot load modules; copy their definitions into the expression".into());
        }
        let body = self.term()?;
        if self.input.peek().is_empty() { Ok(body) } else { Err(self.input.error("an operator or the end")) }
    }

    fn exceeds_limits(&self) -> bool {
        self.is_bounded && (self.height > HEIGHT_MAX || self.size > SIZE_MAX)
    }

    /// Records that the current level puts `levels` nodes above what it has parsed.
    fn grow(&mut self, levels: usize) -> Parsed<()> {
        self.height += levels;
        self.size = self.size.saturating_add(1);
        if self.exceeds_limits() { Err("the expression is too complex".into()) } else { Ok(()) }
    }

    /// Parses a part that lies `levels` deeper. Every recursion of the parser passes through here.
    fn nested<T>(&mut self, levels: usize, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let outer_height = std::mem::replace(&mut self.height, self.depth);
        self.depth += levels;
        self.grow(levels)?;
        let parsed = parse(self)?;
        self.depth -= levels;
        self.height = self.height.max(outer_height);
        Ok(parsed)
    }

    fn term(&mut self) -> Parsed<Node<'s>> {
        self.pipeline(true)
    }

    fn term_before(&mut self, end: &str) -> Parsed<Node<'s>> {
        let term = self.term()?;
        self.input.expect(end)?;
        Ok(term)
    }

    /// In an object's value, a comma ends the pipeline.
    fn pipeline(&mut self, has_commas: bool) -> Parsed<Node<'s>> {
        self.nested(1, |parser| {
            let mut left = parser.binding(has_commas)?;
            while has_commas && parser.input.skip(",") {
                left = binary(left, BinaryOp::Comma, parser.binding(has_commas)?);
                parser.grow(1)?;
            }
            Ok(if parser.input.skip("|") { pipe(left, parser.pipeline(has_commas)?) } else { left })
        })
    }

    fn binding(&mut self, has_commas: bool) -> Parsed<Node<'s>> {
        let source = self.operation(0)?;
        if !self.input.skip("as") {
            return Ok(source);
        }
        let mut fallible = Vec::new();
        let mut last = self.pattern()?;
        while self.input.skip("?//") {
            fallible.push(last);
            last = self.pattern()?;
        }
        self.input.expect("|")?;
        let size_before = self.size;
        let body = self.pipeline(has_commas)?;
        if fallible.is_empty() {
            return Ok(binary(source, BinaryOp::Pipe(Some(last)), body));
        }
        let names: Vec<_> =
            fallible.iter_mut().chain([&mut last]).flat_map(tree::variables).map(|name| *name).collect();
        // Each pattern gets a copy of the body.
        self.size = self.size.saturating_add((self.size - size_before).saturating_mul(fallible.len()));
        self.grow(names.len() + 2 * fallible.len())?;
        Ok(bind(source, "$!source", alternatives(fallible, last, names, &body)))
    }

    /// Parses operands that are joined by operators of at least the given precedence.
    fn operation(&mut self, precedence_min: u8) -> Parsed<Node<'s>> {
        self.nested(1, |parser| parser.operators(precedence_min))
    }

    fn operators(&mut self, precedence_min: u8) -> Parsed<Node<'s>> {
        let mut left = self.operand()?;
        loop {
            self.input.peek();
            let mut ahead = self.input;
            let Some((symbol, in_jq, operator)) = OPERATORS.iter().find(|(symbol, ..)| ahead.skip(symbol))
            else {
                return Ok(left);
            };
            let precedence = match (self.precedence, *symbol) {
                (Precedence::Jaq, "//") => 3,
                (Precedence::Jaq, "%") => 10,
                _ => *in_jq,
            };
            if precedence < precedence_min {
                return Ok(left);
            }
            self.input = ahead;
            let right = self.operation(precedence + u8::from(precedence > RIGHT_ASSOCIATIVE_MAX))?;
            left = binary(left, operator.clone(), right);
            self.grow(1)?;
        }
    }

    /// Parses a primary term with its suffixes. A `?` directly after an index covers only that index.
    fn operand(&mut self) -> Parsed<Node<'s>> {
        self.nested(1, Self::suffixed)
    }

    fn suffixed(&mut self) -> Parsed<Node<'s>> {
        let mut term = self.primary()?;
        loop {
            if let Some(part) = self.suffix()? {
                term = step(term, part, if self.input.skip("?") { Opt::Optional } else { Opt::Essential });
            } else if self.input.skip("?") {
                term = Term::TryCatch(term.into(), None);
            } else {
                return Ok(term);
            }
            self.grow(1)?;
        }
    }

    fn suffix(&mut self) -> Parsed<Option<Part<Node<'s>>>> {
        if let Some(field) = self.input.name(".") {
            return Ok(Some(Part::Index(string(field.trim_start_matches('.')))));
        }
        if self.input.skip(".") && !self.input.peek().starts_with('[') {
            return Ok(Some(Part::Index(self.quoted_key()?)));
        }
        if !self.input.skip("[") {
            return Ok(None);
        }
        if self.input.skip(":") {
            return Ok(Some(Part::Range(None, Some(self.term_before("]")?))));
        }
        if self.input.skip("]") {
            return Ok(Some(Part::Range(None, None)));
        }
        let start = self.term()?;
        if !self.input.skip(":") {
            self.input.expect("]")?;
            return Ok(Some(Part::Index(start)));
        }
        let end = if self.input.skip("]") { None } else { Some(self.term_before("]")?) };
        Ok(Some(Part::Range(Some(start), end)))
    }

    fn primary(&mut self) -> Parsed<Node<'s>> {
        if let Some(number) = self.input.number() {
            Ok(Term::Num(number))
        } else if let Some(name) = self.input.name("") {
            self.keyword_or_call(name)
        } else if let Some(name) = self.input.name("$") {
            Ok(self.variable(name))
        } else if let Some(format) = self.input.name("@") {
            if self.input.skip("\"") { self.string(Some(format)) } else { self.keyword_or_call(format) }
        } else if self.input.skip("..") {
            Ok(Term::Recurse)
        } else if self.input.peek().starts_with('.') {
            // The dot of `.name` and `."name"` belongs to the suffix.
            let mut ahead = self.input;
            if ahead.name(".").is_none() && ahead.skip(".") && !ahead.peek().starts_with(['"', '@']) {
                self.input = ahead;
            }
            Ok(Term::Id)
        } else if self.input.skip("\"") {
            self.string(None)
        } else if self.input.skip("-") {
            Ok(Term::Neg(self.operand()?.into()))
        } else if self.input.skip("(") {
            self.term_before(")")
        } else if self.input.skip("[") {
            Ok(Term::Arr(if self.input.skip("]") { None } else { Some(self.term_before("]")?.into()) }))
        } else if self.input.skip("{") {
            Ok(Term::Obj(self.fields(Self::field)?))
        } else {
            Err(self.input.error("term"))
        }
    }

    fn keyword_or_call(&mut self, name: &'s str) -> Parsed<Node<'s>> {
        Ok(match name {
            "def" => {
                let mut definitions = vec![self.definition()?];
                while self.input.skip("def") {
                    definitions.push(self.definition()?);
                }
                Term::Def(definitions, self.term()?.into())
            }
            "if" => {
                let mut branches = vec![(self.term_before("then")?, self.term()?)];
                while self.input.skip("elif") {
                    branches.push((self.term_before("then")?, self.term()?));
                }
                let otherwise = if self.input.skip("else") { Some(self.term()?.into()) } else { None };
                self.input.expect("end")?;
                Term::IfThenElse(branches, otherwise)
            }
            "try" => {
                let body = self.operand()?.into();
                Term::TryCatch(
                    body,
                    if self.input.skip("catch") { Some(self.operand()?.into()) } else { None },
                )
            }
            "label" => {
                let label = self.variable_name()?;
                self.input.expect("|")?;
                Term::Label(label, self.term()?.into())
            }
            "break" => Term::Break(self.variable_name()?),
            "reduce" | "foreach" => {
                let source = self.operation(0)?;
                self.input.expect("as")?;
                let pattern = self.pattern()?;
                if !self.input.peek().starts_with('(') {
                    return Err(self.input.error("`(`"));
                }
                Term::Fold(name, source.into(), pattern, self.arguments(Self::term)?)
            }
            _ => Term::Call(name, self.arguments(Self::term)?),
        })
    }

    fn definition(&mut self) -> Parsed<Def<&'s str>> {
        let name = self.name_or("@")?;
        let args = self.arguments(|parser| parser.name_or("$"))?;
        self.input.expect(":")?;
        Ok(Def { name, args, body: self.term_before(";")? })
    }

    /// Parses a name with or without a prefix.
    fn name_or(&mut self, prefix: &str) -> Parsed<&'s str> {
        self.input.name("").or_else(|| self.input.name(prefix)).ok_or_else(|| self.input.error("a name"))
    }

    fn variable_name(&mut self) -> Parsed<&'s str> {
        self.input.name("$").ok_or_else(|| self.input.error("a variable"))
    }

    fn variable(&self, name: &'s str) -> Node<'s> {
        if name != "$__loc__" {
            return Term::Var(name);
        }
        let line = Term::Num(self.arena.alloc(self.input.line().to_string()).as_str());
        Term::Obj(vec![(string("file"), Some(string("<top-level>"))), (string("line"), Some(line))])
    }

    /// Parses `(a; b)`, or nothing.
    fn arguments<T>(&mut self, item: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        if self.input.skip("(") { self.list(item, ";", ")") } else { Ok(Vec::new()) }
    }

    fn list<T>(&mut self, item: fn(&mut Self) -> Parsed<T>, separator: &str, end: &str) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.input.skip(separator) {
            self.grow(0)?;
            items.push(item(self)?);
        }
        self.input.expect(end)?;
        Ok(items)
    }

    /// Parses the rest of an object or its pattern, which may be empty or end with a comma.
    fn fields<T>(&mut self, field: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut fields = Vec::new();
        while !self.input.skip("}") {
            fields.push(field(self)?);
            self.grow(0)?;
            if !self.input.skip(",") {
                self.input.expect("}")?;
                break;
            }
        }
        Ok(fields)
    }

    fn field(&mut self) -> Parsed<(Node<'s>, Option<Node<'s>>)> {
        let is_computed = self.input.peek().starts_with('(');
        let variable = self.input.name("$");
        let key = if let Some(name) = variable { self.variable(name) } else { self.key()? };
        if self.input.skip(":") {
            return Ok((key, Some(self.pipeline(false)?)));
        }
        match variable {
            Some(name) => Ok((string(name.trim_start_matches('$')), Some(key))),
            None if is_computed => Err(self.input.error("`:`")),
            None => Ok((key, None)),
        }
    }

    fn key(&mut self) -> Parsed<Node<'s>> {
        match self.input.name("") {
            Some(name) => Ok(string(name)),
            None if self.input.skip("(") => self.term_before(")"),
            None => self.quoted_key(),
        }
    }

    fn quoted_key(&mut self) -> Parsed<Node<'s>> {
        let format = self.input.name("@");
        if self.input.skip("\"") { self.string(format) } else { Err(self.input.error("a key")) }
    }

    /// Parses a string after its opening quote.
    fn string(&mut self, format: Option<&'s str>) -> Parsed<Node<'s>> {
        let mut parts = Vec::new();
        loop {
            parts.extend(Some(self.input.plain_text()).filter(|text| !text.is_empty()).map(StrPart::Str));
            self.grow(0)?;
            if self.input.skip("\"") {
                return Ok(Term::Str(format, parts));
            } else if self.input.skip("\\(") {
                parts.push(StrPart::Term(self.term_before(")")?));
            } else {
                parts.push(StrPart::Char(self.input.escape()?));
            }
        }
    }

    fn pattern(&mut self) -> Parsed<Pattern<&'s str>> {
        self.nested(PATTERN_HEIGHT, Self::pattern_level)
    }

    fn pattern_level(&mut self) -> Parsed<Pattern<&'s str>> {
        if self.input.skip("[") {
            return Ok(Pattern::Arr(self.list(Self::pattern, ",", "]")?));
        }
        if !self.input.skip("{") {
            return Ok(Pattern::Var(self.variable_name()?));
        }
        let mut fields: Vec<_> = self.fields(Self::pattern_field)?.into_iter().flatten().collect();
        // If several fields bind one variable, jq uses the first and jaq the last.
        let mut bound: HashSet<&str> = HashSet::new();
        for (_, pattern) in &mut fields {
            let (repeated, new): (Vec<_>, _) =
                tree::variables(pattern).into_iter().partition(|name| bound.contains(**name));
            repeated.into_iter().for_each(|name| *name = "$!unused");
            bound.extend(new.into_iter().map(|name| *name));
        }
        Ok(Pattern::Obj(fields))
    }

    /// `$name: pattern` binds the field twice.
    fn pattern_field(&mut self) -> Parsed<Vec<(Node<'s>, Pattern<&'s str>)>> {
        let Some(name) = self.input.name("$") else {
            let key = self.key()?;
            self.input.expect(":")?;
            return Ok(vec![(key, self.pattern()?)]);
        };
        let inner = if self.input.skip(":") { Some(self.pattern()?) } else { None };
        let patterns = [Pattern::Var(name)].into_iter().chain(inner);
        Ok(patterns.map(|pattern| (string(name.trim_start_matches('$')), pattern)).collect())
    }
}

/// Expands `$!source as first ?// last | body`. An error moves on to the next pattern, and the other `names` are null.
fn alternatives<'s>(
    fallible: Vec<Pattern<&'s str>>,
    last: Pattern<&'s str>,
    names: Vec<&'s str>,
    body: &Node<'s>,
) -> Node<'s> {
    let attempt = |pattern| binary(Term::Var("$!source"), BinaryOp::Pipe(Some(pattern)), body.clone());
    let attempts = fallible.into_iter().rev().fold(attempt(last), |next, pattern| {
        Term::TryCatch(attempt(pattern).into(), Some(pipe(Term::Var("$!input"), next).into()))
    });
    names.into_iter().fold(bind(Term::Id, "$!input", attempts), |rest, name| bind(call("null"), name, rest))
}
