//! Enforces that dangerous or replaceable APIs appear only in the files that `HOMES` allows.

use super::{HOMES, planted, source::Source, tokens::is_word_character};

/// Lines of code only: comments and the inside of string literals do not count.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, String)> + '_ {
    text.lines().enumerate().map(|(number, line)| {
        let mut code = String::with_capacity(line.len());
        let mut in_string = false;
        let mut previous = ' ';
        let mut characters = line.chars().peekable();
        while let Some(character) = characters.next() {
            if !in_string && character == '/' && characters.peek() == Some(&'/') {
                break;
            }
            if character == '"' && previous != '\\' && !(previous == '\'' && characters.peek() == Some(&'\''))
            {
                in_string = !in_string;
            } else if !in_string {
                code.push(character);
            }
            previous = character;
        }
        (number + 1, code)
    })
}

fn contains_word(code: &str, word: &str) -> bool {
    let boundary = |character: Option<char>| !character.is_some_and(is_word_character);
    code.match_indices(word).any(|(at, _)| {
        boundary(code[..at].chars().next_back()) && boundary(code[at + word.len()..].chars().next())
    })
}

pub(super) fn violations(source: &Source) -> Vec<String> {
    let mut violations = Vec::new();
    for rule in HOMES {
        if rule.homes.iter().any(|home| source.path.starts_with(home)) || !source.text.contains(rule.word) {
            continue;
        }
        for (number, code) in code_lines(&source.text) {
            let attribute = code.contains("unsafe_code");
            if contains_word(&code, rule.word) && !attribute {
                violations.push(format!("{}:{number}: `{}` here, but {}", source.path, rule.word, rule.why));
            }
        }
    }
    violations
}

#[test]
fn token_outside_its_allowed_files_is_found() {
    let text = "//! A planted file.\nfn f() { unsafe { g() } }\n";
    assert_eq!(planted("broker/storage/src/log/mod.rs", text).len(), 1);
    assert_eq!(planted("broker/disk/src/map.rs", text).len(), 0);
    let clock = "//! A planted file.\nlet now = std::time::Instant::now();\n";
    assert_eq!(planted("broker/storage/src/log/mod.rs", clock).len(), 1);
    let comment = "//! A planted file.\n// unsafe is a word, and so is \"unsafe\"\nlet text = \"unsafe\";\n";
    assert_eq!(planted("broker/storage/src/log/mod.rs", comment).len(), 0);
}
