//! Runs a compiled pattern by backtracking.
//!
//! A search that backtracks a lot starts to remember which choices it has tried at which position, and tries none twice. Its
//! time is then linear in the text, unless the pattern has backreferences, lookaround or atomic groups.

use super::{
    classes,
    code::{Code, Instruction},
    syntax::Anchor,
};
use std::{mem, ops::Range};

/// The value of a slot that holds no position.
const UNSET: usize = usize::MAX;

/// Decides whether the match that ends at a position, with the given slots, is final.
type Accept<'a> = &'a mut dyn FnMut(usize, &[usize]) -> bool;

/// Returns the span of a group, if it has matched.
pub(super) fn group_span(slots: &[usize], group: usize) -> Option<Range<usize>> {
    match slots.get(2 * group..)? {
        &[start, end, ..] if end != UNSET => Some(start..end),
        _ => None,
    }
}

/// What the matcher does when it backtracks. There can be one for each character, so the indexes are small.
enum Undo {
    Resume { instruction: u32, position: usize },
    Restore { slot: u32, value: usize },
}

fn narrow(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

/// The state of one search.
pub(super) struct Matcher<'a> {
    code: &'a Code,
    text: &'a str,
    /// The first position that the search tries.
    from: usize,
    slots: Vec<usize>,
    stack: Vec<Undo>,
    choices_made: usize,
    /// One bit for each position after `from` and each choice. It grows as the search advances.
    tried: Vec<u64>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(code: &'a Code, text: &'a str, from: usize) -> Self {
        let slots = vec![UNSET; code.slots];
        Self { code, text, from, slots, stack: Vec::new(), choices_made: 0, tried: Vec::new() }
    }

    /// Offers the matches at `start` to `accept` in the order of their priority, and returns whether it took one.
    pub(super) fn search(&mut self, start: usize, accept: Accept) -> bool {
        self.run(0, start, accept).is_some()
    }

    /// Returns the end of the accepted match. After a failure, the slots are as they were.
    fn run(&mut self, first: usize, start: usize, accept: Accept) -> Option<usize> {
        let base = self.stack.len();
        let is_outermost = first == 0;
        let mut thread = Some((first, start));
        loop {
            let (index, position) = thread.or_else(|| self.backtrack(base))?;
            thread = match *self.code.instructions.get(index)? {
                Instruction::Accept if accept(position, &self.slots) => {
                    // The caller never resumes inside this match, but may still undo its groups.
                    let inner = if is_outermost { Vec::new() } else { self.stack.split_off(base) };
                    self.stack.extend(inner.into_iter().filter(|undo| matches!(undo, Undo::Restore { .. })));
                    return Some(position);
                }
                Instruction::Choice { id, .. } if is_outermost && self.was_tried(id, position) => None,
                ref instruction => self.execute(instruction, index + 1, position),
            };
        }
    }

    fn backtrack(&mut self, base: usize) -> Option<(usize, usize)> {
        while self.stack.len() > base {
            match self.stack.pop()? {
                Undo::Resume { instruction, position } => return Some((instruction as usize, position)),
                Undo::Restore { slot, value } => *self.slots.get_mut(slot as usize)? = value,
            }
        }
        None
    }

    /// Marks a choice as tried. The table grows only once the search has done as much work as that costs.
    fn was_tried(&mut self, choice: usize, position: usize) -> bool {
        self.choices_made += 1;
        let bit = (position - self.from) * self.code.choices + choice;
        let word = bit / 64;
        if word >= self.tried.len() && self.choices_made > 1000 + word && !self.code.has_backreference {
            self.tried.resize(word + 1, 0);
        }
        let mask = 1 << (bit % 64);
        self.tried.get_mut(word).is_some_and(|bits| mem::replace(bits, *bits | mask) & mask != 0)
    }

    /// Returns the next instruction and position, or `None` if the instruction fails.
    fn execute(&mut self, instruction: &Instruction, next: usize, position: usize) -> Option<(usize, usize)> {
        let rest = self.text.get(position..)?;
        let length = match *instruction {
            Instruction::Literal { ref text, ignores_case } => prefix_length(rest, text, ignores_case)?,
            Instruction::Class(ref class) => {
                rest.chars().next().filter(|&character| classes::contains(class, character))?.len_utf8()
            }
            Instruction::Anchor(anchor) => holds(anchor, self.text.get(..position)?, rest).then_some(0)?,
            Instruction::Backreference { group, ignores_case } => {
                prefix_length(rest, self.text.get(group_span(&self.slots, group)?)?, ignores_case)?
            }
            Instruction::Choice { first, second, .. } => {
                self.stack.push(Undo::Resume { instruction: narrow(second), position });
                return Some((first, position));
            }
            Instruction::Jump(target) => return Some((target, position)),
            Instruction::Save { slot } => {
                self.store(slot, position)?;
                0
            }
            Instruction::CloseGroup { group, slot } => {
                self.store(2 * group, *self.slots.get(slot)?)?;
                self.store(2 * group + 1, position)?;
                0
            }
            Instruction::ExitIfEmpty { slot, exit } => {
                return Some((if self.slots.get(slot) == Some(&position) { exit } else { next }, position));
            }
            Instruction::Atomic { next: after } => {
                return Some((after, self.run(next, position, &mut |_, _| true)?));
            }
            Instruction::Look { behind, is_negated, next: after } => {
                return (self.look(next, position, behind) != is_negated).then_some((after, position));
            }
            Instruction::Accept => return None,
        };
        Some((next, position + length))
    }

    fn store(&mut self, slot: usize, position: usize) -> Option<()> {
        let value = mem::replace(self.slots.get_mut(slot)?, position);
        self.stack.push(Undo::Restore { slot: narrow(slot), value });
        Some(())
    }

    fn look(&mut self, first: usize, position: usize, behind: Option<usize>) -> bool {
        let Some(length_max) = behind else { return self.run(first, position, &mut |_, _| true).is_some() };
        let text = self.text;
        let starts = (0..=position).rev().filter(|&start| text.is_char_boundary(start));
        starts
            .take(length_max.saturating_add(1))
            .any(|start| self.run(first, start, &mut |end, _| end == position).is_some())
    }
}

/// Returns the number of bytes at the start of `text` that match `wanted`.
fn prefix_length(text: &str, wanted: &str, ignores_case: bool) -> Option<usize> {
    if !ignores_case {
        return text.starts_with(wanted).then_some(wanted.len());
    }
    if let Some(start) = text.get(..wanted.len()).filter(|start| start.is_ascii() && wanted.is_ascii()) {
        return start.eq_ignore_ascii_case(wanted).then_some(wanted.len());
    }
    let mut wanted = wanted.chars().flat_map(classes::fold).peekable();
    let mut rest = text.chars();
    while wanted.peek().is_some() {
        if !classes::fold(rest.next()?).all(|folded| wanted.next() == Some(folded)) {
            return None;
        }
    }
    Some(text.len() - rest.as_str().len())
}

fn holds(anchor: Anchor, before: &str, after: &str) -> bool {
    let is_word = |character| classes::contains(classes::word(), character);
    match anchor {
        Anchor::TextStart => before.is_empty(),
        Anchor::TextEnd => after.is_empty(),
        Anchor::LastLineEnd => after.is_empty() || after == "\n",
        Anchor::LineStart => before.is_empty() || (before.ends_with('\n') && !after.is_empty()),
        Anchor::LineEnd => after.is_empty() || after.starts_with('\n'),
        Anchor::WordBoundary => before.ends_with(is_word) != after.starts_with(is_word),
        Anchor::NoWordBoundary => before.ends_with(is_word) == after.starts_with(is_word),
    }
}
