//! Compares the literals and the engines with `regex-lite`, which defines the meaning of an expression.

use super::automaton::Automaton;
use super::*;
use crate::keys::Tree;
use enroute_collections::hash_number;

#[cfg(not(enroute_small))]
fn show(tree: &Tree) -> String {
    let join = |parts: &[Tree], word| format!("({})", Vec::from_iter(parts.iter().map(show)).join(word));
    match tree {
        Tree::Literal(literal) => {
            let [before, after] = literal.boundaries.map(|it| if it { "~" } else { "" });
            format!("{before}{}{after}", String::from_utf8_lossy(&literal.bytes).replace('\u{FFFD}', "$"))
        }
        Tree::Not(inner) => format!("!{}", show(inner)),
        Tree::All(parts) => join(parts, "&"),
        Tree::Any(parts) => join(parts, "|"),
    }
}

#[test]
#[cfg(not(enroute_small))]
fn unknown_parts_cost_only_their_own_literals() {
    for (pattern, expected, is_exact) in [
        (r".*\bword\b.*", "(~word~&!\n)", true),
        (r"(?is).*\b(One|two)s?\b.*", "(~one~|~ones~|~two~|~twos~)", true),
        (r"(?s).*\b(sea\W+level|flood\w*)\b.*", "((~sea&level)|~flood)", false),
        (r"^(GET|PUT) /v\d+/cart$", "(($GET /v|$PUT /v)&/cart$)", false),
        (r"(?x) [-[:alnum:]]+ a\x62 (cd|\d) .{1,300} ef .*", "((abcd|ab)&ef)", false),
        (r"ab|\d+", "()", false),
    ] {
        let literals = Regex::new(pattern).unwrap().literals.unwrap();
        assert_eq!((&*show(&literals.tree), literals.is_exact), (expected, is_exact), "{pattern}");
    }
}

/// Checks every way to evaluate an expression. Returns the number of texts that match, and whether literals decide.
fn compare(pattern: &str, texts: impl Iterator<Item = String>) -> (usize, bool) {
    let regex = Regex::new(pattern);
    assert_eq!(regex.is_ok(), regex_lite::Regex::new(pattern).is_ok(), "{pattern}");
    let (Ok(regex), Ok((lite, _))) = (regex, compile(pattern)) else { return (0, false) };
    let mut automaton = syntax::parse(pattern).map(|_| Automaton::new(pattern).unwrap());
    let backtracker = syntax::parse(pattern).and_then(|syntax| Backtracker::new(&syntax.hir));
    let (mut matches, mut framed) = (0, Vec::new());
    for text in texts {
        let expected = lite.is_match(&text);
        assert_eq!(regex.is_match(pattern, &text), expected, "{pattern} on {text:?}");
        if let (Some(automaton), Some(literals)) = (&mut automaton, &regex.literals) {
            let result = automaton.without_counts(&text).or_else(|| automaton.with_counts(pattern, &text));
            assert_eq!(result, Some(expected), "{pattern} on {text:?}");
            assert_ne!(
                backtracker.as_ref().and_then(|it| it.is_match(&text, &mut 10_000)),
                Some(!expected),
                "{pattern} on {text:?}"
            );
            literals.form.frame(&text, &mut framed);
            let holds = literals.tree.holds(&framed);
            assert!(holds == expected || holds && !literals.is_exact, "{pattern} on {text:?}: {literals:?}");
        }
        matches += usize::from(expected);
    }
    (matches, regex.literals.is_some_and(|it| it.is_exact))
}

#[test]
fn classes_keep_their_members() {
    let names = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit".split(' ');
    let others = r"\d \D \s \S \w \W X-c X-`\x41 --a ]-a a- +-[ k é-я \x00-\x{D7FF}\x{E000}-\x{10FFFF} \x7F-\x80";
    let named = names.flat_map(|name| [format!("[:{name}:]"), format!("[:^{name}:]")]);
    for members in named.chain(others.split(' ').map(String::from)) {
        for start in ["[", "[^", "(?i)[", "(?i)[^"] {
            let characters = ('\0'..='\u{81}').chain("Éé\u{A0}\u{212A}\u{D7FF}\u{E000}🦀".chars());
            compare(&format!("{start}{members}]"), characters.map(String::from));
        }
    }
}

/// Joins random pieces of syntax. The texts are made of what those pieces might match, however they are read.
#[test]
fn random_expressions_keep_their_meaning() {
    let pieces = r"ab ab ab abababab a B k É 京 ( ) ( ) (?: (?i) (?-i) (?i: (?x) (?m) (?R) (?s) (?U) (?-u) (?<n> (ab|B) (a|É|)
        (ab\w*|Bk) | | ? ? * + {0} {2} {01} {0,1} {1,} } [ [ [^ ] ] - [:alpha:] [ab] [Éé] [^a] . . .* ^ $ \ \b \b \B \< \>
        \A \z \w \W \s \n \r \. \] \\ \x61 \xC9 {end} {start-half} # & _";
    let pieces: Vec<&str> = pieces.split_whitespace().chain([" ", "\n", "{ 0}"]).collect();
    let seed = std::env::var("ENROUTE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut draws, mut matches, mut exact_matches) = (0, 0, 0);
    let mut below = |bound: usize| {
        draws += 1;
        hash_number(hash_number(draws, 1), seed) as usize % bound
    };
    for _ in 0..10_000 {
        let mut chosen = vec![["", "", ".*", "(?i).*", "(?s).*", "(?is).*"][below(6)]];
        chosen.extend((0..=below(6)).map(|_| pieces[below(pieces.len())]));
        chosen.push(["", ".*"][below(2)]);
        let others = ["", "", "", "a", "ab", "B", "AB", " ", "\n", "\r", "É", "é", "\u{212A}"];
        let mut text = |piece: &&'static str| match piece.chars().all(char::is_alphabetic) && below(5) > 0 {
            true => *piece,
            false => others.get(below(others.len() + 2)).copied().unwrap_or(piece.trim_start_matches('\\')),
        };
        let (count, is_exact) = compare(&chosen.concat(), (0..20).map(|_| chosen.iter().map(&mut text).collect()));
        matches += count;
        exact_matches += if is_exact { count } else { 0 };
    }
    assert!(matches > 10_000, "{matches}");
    // Small nodes extract no literals.
    assert_eq!(exact_matches > 1_000, !cfg!(enroute_small), "{exact_matches}");
}

#[test]
#[cfg(not(enroute_small))]
fn a_list_of_words_is_narrow_and_a_counted_gap_is_wide() {
    let width = |pattern: &str| Regex::new(pattern).unwrap().width;
    assert!(width(r"(?is).*\b(precipitation|thunderstorm|hurricane|waterlogging)\b.*") < 32);
    assert!(width(".*a.{200}") > 200 && width(&format!("(?i).*{}", "aA".repeat(100))) > 200);
}

#[test]
fn counts_are_exact_at_their_ends() {
    for pattern in
        ["a.{0,14}b", ".*a.{2,15}b.*", "a(é|x|){1,13}b", "a([^b]{0,12}x){1,2}b", "a[éx]{3,16}.{0,20}", "a.+.+b"]
    {
        let texts = (0..40).flat_map(|count| ["x", "é", "ax"].map(|it| format!("a{}b", it.repeat(count))));
        assert!((1..120).contains(&compare(pattern, texts).0), "{pattern}");
    }
}

#[test]
fn counted_gaps_build_few_states() {
    let pattern = ".*a.{0,100}b.{0,100}c";
    let engines = Engines::new(&syntax::parse(pattern).unwrap().hir);
    for number in 0..200 {
        let text: String = (0..300).map(|at| ['a', 'b', ' '][hash_number(at, number) as usize % 3]).collect();
        assert_eq!(
            [&text, &format!("{text}abc")].map(|it| engines.is_match(pattern, None, it)),
            [false, true].map(Some)
        );
    }
    assert!(engines.slot.take().unwrap().automaton.memory_usage() < 20_000);
}

#[test]
fn only_an_expression_that_backtracks_much_gets_an_automaton() {
    for (pattern, needs_automaton) in [(r"\w+ [0-9]+!", false), ("(a|aa)+", true), ("(a*)*", true)] {
        let engines = Engines::new(&syntax::parse(pattern).unwrap().hir);
        assert!((0..100).all(|it| engines.is_match(pattern, None, &format!("{} {it}", "a".repeat(80))) == Some(false)));
        assert_eq!(engines.slot.take().is_some(), needs_automaton, "{pattern}");
    }
}

#[test]
fn only_loops_that_always_advance_are_backtracked() {
    for (pattern, advances) in
        [("(a*)*b", false), ("(a|)+b", false), (r"(\b|a)*b", false), ("(a+c?)*b", true), ("(a?){2}b", true)]
    {
        assert_eq!(Backtracker::new(&syntax::parse(pattern).unwrap().hir).is_some(), advances, "{pattern}");
        assert_eq!(compare(pattern, ["aab", "b", "aa"].map(String::from).into_iter()).0, 2, "{pattern}");
    }
}
