//! A program that fails if Rust 1.95 optimizes it. `.ci/extended miscompilation` tests its search with it.

use std::{hint::black_box, process::ExitCode};

struct Budget {
    steps: Option<usize>,
    depth: usize,
}

impl Budget {
    fn enter(&mut self) -> bool {
        self.steps = self.steps.and_then(|left| left.checked_sub(1));
        let allowed = self.steps.is_some();
        self.depth += usize::from(allowed);
        allowed
    }
}

#[inline(never)]
fn descend(budget: &mut Budget) -> u8 {
    if budget.enter() { black_box(1) } else { black_box(2) }
}

fn main() -> ExitCode {
    let mut budget = Budget { steps: Some(black_box(10)), depth: 0 };
    descend(&mut budget);
    if budget.depth == 1 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
