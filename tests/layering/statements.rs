//! Enforces that each name stands beside its value or type: no statement packs several values into a tuple or array only
//! to unpack them, and no function parameter has a tuple pattern. The rules also apply to test code and inside macros.

use super::{
    source::Source,
    tokens::{is_word_character, tokens},
};

pub(super) fn violations(source: &Source) -> Vec<String> {
    let tokens = tokens(&source.text);
    let violation = |index: usize| {
        let advice = match &tokens[index..] {
            ["fn", signature @ ..] if has_tuple_pattern(signature) => {
                "pass separate parameters, or name the tuple and destructure it in the body"
            }
            // `|` precedes the body of a closure, and `>` the body of a match arm.
            ["let" | ";" | "{" | "}" | "|" | ">", statement @ ..] if is_packed(statement) => {
                "write one statement for each value"
            }
            _ => return None,
        };
        let position = tokens[index + 1].as_ptr().addr() - source.text.as_ptr().addr();
        let line = source.text[..position].matches('\n').count() + 1;
        Some(format!("{}:{line}: {advice}", source.path))
    };
    (0..tokens.len()).filter_map(violation).collect()
}

/// Returns the tokens after the first one or, if that is an opening bracket, after its closing bracket.
fn skip_tree<'a>(tokens: &'a [&'a str]) -> &'a [&'a str] {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        if depth <= 0 {
            return &tokens[index + 1..];
        }
    }
    &[]
}

/// Whether `statement` starts with a tuple or array pattern whose whole value is a literal or `Default::default()`.
fn is_packed(statement: &[&str]) -> bool {
    let ["(" | "[", ..] = statement else { return false };
    let mut rest = skip_tree(statement);
    if rest.starts_with(&[":"]) {
        while !matches!(rest, [] | ["=" | ";", ..]) {
            rest = skip_tree(rest);
        }
    }
    let after_value = match rest {
        ["=", "(" | "[", ..] => skip_tree(&rest[1..]),
        ["=", "Default", "::", "default", "(", ")", after @ ..] => after,
        _ => return false,
    };
    // Any other token continues the expression, or belongs to a refutable pattern's `else`, condition or block.
    matches!(after_value, [";" | "," | ")" | "}", ..])
}

/// Whether a parameter has a tuple pattern. `signature` starts after `fn`.
fn has_tuple_pattern(signature: &[&str]) -> bool {
    let mut rest = parameters(signature);
    let mut previous = "(";
    while let [token, ..] = rest
        && *token != ")"
    {
        rest = skip_tree(rest);
        // A name before the bracket makes it a tuple struct, such as an extractor. `proptest!` has `in` instead of `:`.
        let is_tuple = *token == "(" && !previous.starts_with(is_word_character);
        if is_tuple && matches!(rest, [":" | "in", ..]) {
            return true;
        }
        previous = if *token == "mut" { previous } else { *token };
    }
    false
}

/// Returns the tokens after the bracket that opens the parameter list. Generic bounds may contain earlier brackets.
fn parameters<'a>(mut signature: &'a [&'a str]) -> &'a [&'a str] {
    let mut depth = 0;
    loop {
        match signature {
            [] => return signature,
            ["(", rest @ ..] if depth == 0 => return rest,
            ["-", ">", ..] => signature = &signature[1..],
            ["<", ..] => depth += 1,
            [">", ..] => depth -= 1,
            _ => {}
        }
        signature = &signature[1..];
    }
}

/// Checks a file whose second line is `code`, against all rules.
fn planted(path: &str, code: &str) -> Vec<String> {
    super::all_violations(&[Source { path: path.into(), text: format!("//! A planted file.\n{code}\n") }])
}

#[test]
fn packed_statement_is_found() {
    for code in [
        "let (a, b) = (x, y);",
        "let (mut a, (b, c)) = (\n    f(x, ')'),\n    (y, z),\n);",
        "let (a, b): (u8, [u8; 2]) = (x, y);",
        "let (a, b) = Default::default();",
        "let [a, b] = [x, y];",
        "let [a, b] = [false; 2];",
        "fn f() { (a, b) = (x, y) }",
        "f(); (self.a, *b) = (x, y);",
        "if c {} (a, b) = Default::default();",
        "update(|s| (s.a, s.b) = (x, y));",
        "match c { true => (a, b) = (x, y), false => {} }",
        "select! { () = f() => { let (a, b) = (x, y); } }",
    ] {
        assert_eq!(
            planted("tests/a.rs", code),
            ["tests/a.rs:2: write one statement for each value"],
            "{code}"
        );
    }
}

#[test]
fn destructuring_and_refutable_patterns_are_allowed() {
    for code in [
        "let (a, b) = f();",
        "let (a, b) = if c { (x, y) } else { (y, x) };",
        "let (a, b) = (self.f)(x, y);",
        "let [a, b] = [x, y].map(f);",
        "let pair: (u8, u8) = (x, y);",
        "let (a, b): (u8, u8); c = (x, y);",
        "const PAIR: (u8, u8) = (1, 2);",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), true) = (x, y) && let (1, b) = (z, w) {}",
        "match (x, y) { (a, b) => (b, a), }",
        "f(); (a, b) = g();",
        "fn f() -> bool { (a, b) == (x, y) }",
        "f(\"; (a, b) = (x, y);\"); // let (a, b) = (x, y);",
    ] {
        assert_eq!(planted("tests/a.rs", code), [""; 0], "{code}");
    }
}

#[test]
fn tuple_pattern_in_a_parameter_is_found() {
    for code in [
        "fn f((a, b): (u8, u8)) {}",
        "async fn f(\n    &self,\n    x: Map<u8, u8>,\n    (a, mut b): Pair,\n) {}",
        "fn f(&(a, b): &Pair) {}",
        "fn f(&mut (a, b): &mut Pair) {}",
        "fn f<F: Fn(u8) -> Vec<u8>, G: Fn()>(f: F, (a, b): Pair) {}",
        "proptest! { fn f(x in g(), (a, b) in (g(), g())) {} }",
    ] {
        let found = planted("tests/a.rs", code);
        assert!(matches!(&found[..], [only] if only.starts_with("tests/a.rs:2: pass")), "{code}: {found:?}");
    }
}

#[test]
fn named_tuples_extractors_and_closures_are_allowed() {
    for code in [
        "fn f(key: (u8, u8), entries: &[(u8, u8)]) -> (u8, u8) { let (a, b) = key; }",
        "async fn f(State(s): State<S>, Path((a, b)): Path<(u8, u8)>) {}",
        "fn f(g: impl Fn((u8, u8)) -> (u8, u8), h: fn((u8, u8))) {}",
        "fn f() { g(|x, (a, b): (u8, u8)| a) }",
        "proptest! { fn f(pair in (g(), g())) {} }",
    ] {
        assert_eq!(planted("tests/a.rs", code), [""; 0], "{code}");
    }
}
