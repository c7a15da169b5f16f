//! Twelve thousand `LIKE` filters, most of which some event matches.

use crate::checked::CheckedIndex;
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Test};
use enroute_testkit::{Random, seed};

const FILTERS: u64 = 12_000;
const EVENTS: usize = 120;
/// Characters of one to four bytes, and the two wildcards.
const LETTERS: [char; 8] = ['a', 'b', 'c', 'é', '京', '🦀', '%', '_'];

fn word(most: u64, random: &mut Random) -> String {
    (0..1 + random.below(most)).map(|_| *random.pick(&LETTERS)).collect()
}

/// Escapes a word, so that the pattern matches only that word.
fn literal(word: &str) -> String {
    word.chars().flat_map(|char| ['!'].into_iter().filter(move |_| "%_".contains(char)).chain([char])).collect()
}

/// Returns a prefix, suffix or substring pattern, or any mix of literals, `%` and `_`.
fn pattern(random: &mut Random) -> String {
    let text = literal(&word(6, random));
    match random.below(6) {
        0 => format!("{text}%"),
        1 => format!("%{text}"),
        2 => format!("%{text}%"),
        3 => format!("{text}%{}", literal(&word(4, random))),
        4 => format!("%{text}_{}%", literal(&word(3, random))),
        _ => {
            let pieces = (0..1 + random.below(7)).map(|_| match random.below(3) {
                0 => "%".to_owned(),
                1 => "_".to_owned(),
                _ => literal(&word(2, random)),
            });
            pieces.collect()
        }
    }
}

/// Returns a string that matches the pattern.
fn hit(pattern: &str, random: &mut Random) -> String {
    let (mut string, mut chars) = (String::new(), pattern.chars());
    while let Some(char) = chars.next() {
        match char {
            '!' => string.extend(chars.next()),
            '%' if random.below(2) == 0 => string.push_str(&word(3, random)),
            '%' => {}
            '_' => string.push(*random.pick(&LETTERS)),
            char => string.push(char),
        }
    }
    string
}

fn filter(pattern: &str, random: &mut Random) -> Filter {
    let like = Test::like(pattern, Some('!')).expect("escapes are in order");
    let mut constraints = vec![];
    match random.below(8) {
        0 => constraints.push(Constraint::new("text", like.complement())),
        1 => constraints.push(Constraint::new("other", like)),
        2 => {
            constraints.push(Constraint::new("text", like));
            constraints.push(Constraint::compare("text", Comparison::Gt, "b"));
        }
        3 => {
            constraints.push(Constraint::new("text", like));
            constraints.push(Constraint::compare("size", Comparison::Ge, random.below(5) as i64));
        }
        _ => constraints.push(Constraint::new("text", like)),
    }
    Conjunction::new(constraints).map_or_else(Filter::never, Filter::from)
}

/// Returns an event in which each of the two string attributes matches some pattern.
fn event(patterns: &[String], random: &mut Random) -> Event {
    let mut text = || {
        let pattern = random.pick(patterns).clone();
        hit(&pattern, random)
    };
    let (text, other) = (text(), text());
    let event = Event::builder().attribute("text", text).attribute("other", other);
    event.attribute("size", random.below(5) as i64).build().expect("short")
}

#[test]
fn twelve_thousand_like_filters() {
    let seed = seed(11);
    let mut random = Random(seed);
    let patterns: Vec<String> = (0..FILTERS).map(|_| pattern(&mut random)).collect();
    let mut checked = CheckedIndex::default();
    for (id, pattern) in (0..).zip(&patterns) {
        assert!(checked.insert(id, id % 9, &filter(pattern, &mut random)));
    }
    for round in 0..3 {
        let matches: usize = (0..EVENTS).map(|_| checked.matches(&event(&patterns, &mut random)).len()).sum();
        assert!(matches > 100 * EVENTS, "seed {seed}, round {round}: {matches}");
        // Half of the filters are removed, and then half of those return.
        for (id, pattern) in (0..).zip(&patterns) {
            match (round, random.below(2)) {
                (0, 0) => assert!(checked.remove(id)),
                (1, 0) => _ = checked.insert(id, 0, &filter(pattern, &mut random)),
                _ => {}
            }
        }
    }
}
