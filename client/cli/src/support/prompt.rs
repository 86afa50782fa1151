//! Asks the user at a terminal for confirmation.

use std::io::{self, IsTerminal as _, Write as _};

/// Returns whether a user can see a prompt and answer it.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints `prompt`, which must be printable, on standard error. Returns whether the answer is yes.
pub(crate) async fn confirm(prompt: String) -> bool {
    let answer = tokio::task::spawn_blocking(move || {
        io::stderr().write_all(prompt.as_bytes())?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer).map(|_| answer)
    });
    matches!(answer.await, Ok(Ok(answer)) if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
