//! The entries of the runbook, which is compiled in so that it matches the program and needs no network.

/// A symbolic link to the manual's page, because a package contains only files below its own directory.
const PAGE: &str = include_str!("../runbook.md");

/// Each entry's id and Markdown text.
fn entries() -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = PAGE.split("\n## ");
    sections.flat_map(|section| section.split("\n### ").skip(1)).filter_map(|entry| entry.split_once('\n'))
}

/// Returns the entry for a finding or an alert: one line for each paragraph, list item or table row. Code is in backticks.
///
/// # Errors
/// There is no such entry. The message suggests ids.
pub fn explain(id: &str) -> Result<Vec<String>, String> {
    if let Some((_, text)) = entries().find(|(name, _)| *name == id) {
        return Ok(paragraphs(text));
    }
    let ids: Vec<&str> = entries().map(|(name, _)| name).collect();
    Err(match cairn_values::nearest(id, ids.iter().copied()) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("expected one of {}", ids.join(", ")),
    })
}

fn paragraphs(markdown: &str) -> Vec<String> {
    let mut paragraphs = Vec::<String>::new();
    let mut is_open = false;
    for line in markdown.lines().map(str::trim).filter(|line| !line.starts_with("|---")) {
        let is_numbered = line.split_once(". ").is_some_and(|(number, _)| number.parse::<u8>().is_ok());
        let is_item = is_numbered || line.starts_with("* ") || line.starts_with('|');
        match paragraphs.last_mut() {
            _ if line.is_empty() => {}
            Some(last) if is_open && !is_item => last.extend([" ", line]),
            _ => paragraphs.push(line.into()),
        }
        is_open = !line.is_empty();
    }
    paragraphs.iter().map(|text| expand_links(text).replace("**", "")).collect()
}

/// Replaces each link with its text, followed by its target as a path in the repository.
fn expand_links(mut rest: &str) -> String {
    let mut text = String::new();
    while let Some((head, tail)) = rest.split_once("](")
        && let Some(((before, label), (target, after))) = head.rsplit_once('[').zip(tail.split_once(')'))
    {
        let (base, target) = match target.strip_prefix("../") {
            Some(target) => ("docs/", target),
            None if target.starts_with('#') => ("docs/operate/runbook.md", target),
            None => ("docs/operate/", target),
        };
        text.extend([before, label, " (", base, target, ")"]);
        rest = after;
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_and_links_become_paths() {
        let text = "\nSee `x[5m]` and\n[a](sizing.md#connections).\n\n1. [d](#disk-full)\n2. **Read**\n   [f](../README.md).\n";
        let expected = [
            "See `x[5m]` and a (docs/operate/sizing.md#connections).",
            "1. d (docs/operate/runbook.md#disk-full)",
            "2. Read f (docs/README.md).",
        ];
        assert_eq!(paragraphs(text), expected);
    }

    #[test]
    fn every_entry_has_text_and_ends_before_the_next_heading() {
        for (id, _) in entries() {
            let lines = explain(id).unwrap();
            assert!(!lines.is_empty() && lines.iter().all(|line| !line.starts_with("##")), "{id}");
        }
    }
}
