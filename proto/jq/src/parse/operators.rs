//! Parses binary operators by their precedence.

use super::{Parsed, Parser};
use crate::tree::{Node, binary};
use cairn_pool::Jq;
use jaq_core::{
    load::parse::BinaryOp,
    ops::{Cmp, Math},
};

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

impl<'s> Parser<'s> {
    /// Parses operands that are joined by operators of at least the given precedence.
    pub(super) fn operation(&mut self, precedence_min: u8) -> Parsed<Node<'s>> {
        self.nested(1, |parser| parser.operators(precedence_min))
    }

    fn operators(&mut self, precedence_min: u8) -> Parsed<Node<'s>> {
        let mut left = self.operand()?;
        loop {
            let rest = self.input.peek();
            let mut ahead = self.input;
            let mut candidates = OPERATORS.iter().filter(|(symbol, ..)| rest.starts_with(*symbol));
            let Some((symbol, in_jq, operator)) = candidates.find(|(symbol, ..)| ahead.skip(symbol)) else {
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
}
