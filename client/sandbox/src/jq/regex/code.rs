//! Compiles a pattern's tree into instructions for the matcher.

use super::{
    Problem, classes,
    syntax::{Anchor, Tree},
};
use regex_syntax::hir::ClassUnicode;
use std::rc::Rc;

/// A count in braces repeats the instructions, so nested counts need a limit.
const INSTRUCTIONS_MAX: usize = 250_000;

/// One step of a match. Each `usize` that has no name is the index of an instruction.
pub(super) enum Instruction {
    Literal {
        text: String,
        ignores_case: bool,
    },
    Class(Rc<ClassUnicode>),
    Anchor(Anchor),
    Backreference {
        group: usize,
        ignores_case: bool,
    },
    /// Continues at `first`, and at `second` if that fails. `id` counts the choices from 0.
    Choice {
        first: usize,
        second: usize,
        id: usize,
    },
    Jump(usize),
    /// Stores the position.
    Save {
        slot: usize,
    },
    /// Stores a group's span, whose start is in `slot`.
    CloseGroup {
        group: usize,
        slot: usize,
    },
    /// Leaves a loop if the position is still that in `slot`.
    ExitIfEmpty {
        slot: usize,
        exit: usize,
    },
    /// Matches the following instructions up to their `Accept` without backtracking into them later.
    Atomic {
        next: usize,
    },
    /// Like `Atomic`, but keeps the position. A lookbehind starts at most `behind` characters earlier.
    Look {
        behind: Option<usize>,
        is_negated: bool,
        next: usize,
    },
    Accept,
}

/// A compiled pattern. The slots `2 * group` and `2 * group + 1` hold the span of a group.
#[derive(Default)]
pub(super) struct Code {
    pub(super) instructions: Vec<Instruction>,
    pub(super) slots: usize,
    pub(super) choices: usize,
    pub(super) has_backreference: bool,
    groups: usize,
}

pub(super) fn compile(tree: &Tree, groups: usize) -> Result<Code, Problem> {
    let mut code = Code { slots: 2 * groups, groups, ..Code::default() };
    code.enclosed(tree)?;
    Ok(code)
}

impl Code {
    fn end(&self) -> usize {
        self.instructions.len()
    }

    /// Adds an instruction that `set` replaces once its targets are known.
    fn reserve(&mut self) -> usize {
        self.instructions.push(Instruction::Accept);
        self.end() - 1
    }

    fn set(&mut self, reserved: usize, instruction: Instruction) {
        if let Some(place) = self.instructions.get_mut(reserved) {
            *place = instruction;
        }
    }

    /// Sets a choice between the instruction after it and the current end.
    fn set_choice(&mut self, reserved: usize, prefers_end: bool) {
        let first = if prefers_end { self.end() } else { reserved + 1 };
        let second = if prefers_end { reserved + 1 } else { self.end() };
        self.set(reserved, Instruction::Choice { first, second, id: self.choices });
        self.choices += 1;
    }

    fn save(&mut self) -> usize {
        self.instructions.push(Instruction::Save { slot: self.slots });
        self.slots += 1;
        self.slots - 1
    }

    fn enclosed(&mut self, tree: &Tree) -> Result<(), Problem> {
        self.add(tree)?;
        self.instructions.push(Instruction::Accept);
        Ok(())
    }

    fn add(&mut self, tree: &Tree) -> Result<(), Problem> {
        if self.end() > INSTRUCTIONS_MAX {
            return Err(Problem::Unsupported("very large counts"));
        }
        let last = match *tree {
            Tree::Literal { ref text, ignores_case } => {
                Instruction::Literal { text: text.clone(), ignores_case }
            }
            Tree::Class(ref class) => Instruction::Class(class.clone()),
            Tree::Anchor(anchor) => Instruction::Anchor(anchor),
            Tree::Backreference { group, .. } if group >= self.groups => {
                return Err(Problem::Invalid("a backreference has no group"));
            }
            Tree::Backreference { group, ignores_case } => {
                self.has_backreference = true;
                Instruction::Backreference { group, ignores_case }
            }
            Tree::Group(group, ref inner) => {
                let slot = self.save();
                self.add(inner)?;
                Instruction::CloseGroup { group, slot }
            }
            Tree::Sequence(ref items) => return items.iter().try_for_each(|item| self.add(item)),
            Tree::Alternatives(ref branches) => return self.alternatives(branches),
            Tree::Atomic(ref inner) => {
                let start = self.reserve();
                self.enclosed(inner)?;
                self.set(start, Instruction::Atomic { next: self.end() });
                return Ok(());
            }
            Tree::Look { is_behind, is_negated, ref inner } => {
                let start = self.reserve();
                self.enclosed(inner)?;
                let behind = is_behind.then(|| length_max(inner));
                self.set(start, Instruction::Look { behind, is_negated, next: self.end() });
                return Ok(());
            }
            Tree::Repeat { min, max, is_lazy, ref inner } => return self.repeat(inner, min, max, is_lazy),
        };
        self.instructions.push(last);
        Ok(())
    }

    fn alternatives(&mut self, branches: &[Tree]) -> Result<(), Problem> {
        let Some((last, others)) = branches.split_last() else { return Ok(()) };
        let mut exits = Vec::new();
        for branch in others {
            let choice = self.reserve();
            self.add(branch)?;
            exits.push(self.reserve());
            self.set_choice(choice, false);
        }
        self.add(last)?;
        exits.into_iter().for_each(|exit| self.set(exit, Instruction::Jump(self.end())));
        Ok(())
    }

    fn repeat(&mut self, inner: &Tree, min: usize, max: Option<usize>, is_lazy: bool) -> Result<(), Problem> {
        let may_be_empty = !matches!(inner, Tree::Literal { .. } | Tree::Class(_));
        let mut choices = Vec::new();
        let mut exits = Vec::new();
        for round in 0..max.unwrap_or(min + 1) {
            if round >= min {
                choices.push(self.reserve());
            }
            let slot = may_be_empty.then(|| self.save());
            let start = self.end();
            self.add(inner)?;
            // A round that matches nothing is the last one. Oniguruma omits that check from the first round of a short `+`.
            let is_unchecked = max.is_none() && min == 1 && round == 0 && self.end() - start <= 10;
            exits.extend(slot.filter(|_| !is_unchecked).map(|slot| (self.reserve(), slot)));
        }
        if let (None, &[choice]) = (max, choices.as_slice()) {
            self.instructions.push(Instruction::Jump(choice));
        }
        for (reserved, slot) in exits {
            self.set(reserved, Instruction::ExitIfEmpty { slot, exit: self.end() });
        }
        choices.into_iter().for_each(|choice| self.set_choice(choice, is_lazy));
        Ok(())
    }
}

/// Returns an upper bound for the characters that a tree matches.
fn length_max(tree: &Tree) -> usize {
    match tree {
        Tree::Literal { text, .. } => text.chars().flat_map(classes::fold).count(),
        Tree::Class(_) => 1,
        Tree::Anchor(_) | Tree::Look { .. } => 0,
        Tree::Backreference { .. } => usize::MAX,
        Tree::Sequence(items) => items.iter().map(length_max).fold(0, usize::saturating_add),
        Tree::Alternatives(branches) => branches.iter().map(length_max).max().unwrap_or(0),
        Tree::Group(_, inner) | Tree::Atomic(inner) => length_max(inner),
        Tree::Repeat { max, inner, .. } => length_max(inner).saturating_mul(max.unwrap_or(usize::MAX)),
    }
}
