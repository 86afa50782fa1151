//! Parses jq's grammar into jaq's syntax tree.
//!
//! jaq's own parser lacks some forms, and gives `%` and `//` another precedence. This one also accepts everything that jaq's
//! does, such as `1 < 2 == true` and `def @name`, because deployed functions may use it.

mod bindings;
mod operators;

use crate::{
    scanner::Scanner,
    tree::{Node, binary, pipe, step, string},
};
use jaq_core::{
    load::{
        Arena,
        lex::StrPart,
        parse::{BinaryOp, Def, Term},
    },
    path::{Opt, Part},
};

pub use operators::Precedence;

/// The error is a message for the user.
pub type Parsed<T> = Result<T, String>;

/// The greatest height of a tree that passes the [check](crate::check()). It also limits the recursion of the check's parser.
pub const HEIGHT_MAX: usize = 4096;
/// The greatest size of a [`bounded`] tree. Only the copies that `?//` makes can reach it within a function's 64 KiB.
const SIZE_MAX: usize = 300_000;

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
        // The APIs store an expression as they receive it, so a stored function may start with a byte order mark.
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
}
