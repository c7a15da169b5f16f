use crate::checked::CheckedIndex;
use crate::{Enindex, Owner, Scratch, SubscriptionId};
use enroute_filter::{Event, Filter};
use enroute_testkit::{Random, seed};

fn event(text: &str) -> Event {
    Event::builder().attribute("a", text).build().unwrap()
}

/// Checks that a text matches only filter 42 of many, and meets few of the others' literals, trees and rows.
fn assert_selective(filter: impl Fn(u64) -> String, text: &str) {
    let (mut index, mut scratch, mut ids) = (Enindex::new(), Scratch::default(), Vec::new());
    for number in 0..2_000 {
        index.insert(SubscriptionId(number), Owner(0), &Filter::parse(&filter(number)).unwrap());
    }
    index.matches(&event(text), &mut scratch, &mut ids);
    assert_eq!((ids, scratch.counts.tested <= 1), (vec![SubscriptionId(42)], true), "{text}");
    let (literals, found) = (&index.sets.searches.literals, &scratch.evaluator.text.found);
    let trees: usize = found.literals().iter().map(|literal| literals.postings(*literal).len()).sum();
    assert!(literals.compared(found) < 40 && trees < 40, "{text}: {} and {trees}", literals.compared(found));
}

#[test]
fn similar_literals_are_told_apart() {
    let shared = "lorem ipsum dolor sit amet ".repeat(5);
    let cyrillic =
        |number: u64| format!("{number:04}").bytes().map(|it| ('а'..).nth(usize::from(it % 16)).unwrap()).collect();
    let literals: [&dyn Fn(u64) -> String; 7] = [
        &|number| format!(r#""user-{number}""#),
        &|number| format!(r#"sku":"A{number}""#),
        &|number| (1_700_000_000 + number).to_string(),
        &|number| format!(r#""level" {number:04}x"#),
        &|number| format!("{shared}{number:04}"),
        &|number| format!("{number:04}{shared}"),
        &cyrillic,
    ];
    for literal in literals {
        assert_selective(|number| format!("a CONTAINS '{}'", literal(number)), &format!("[{}]", literal(42)));
    }
}

#[test]
fn a_common_word_does_not_become_the_key() {
    for shape in [
        r"a MATCHES '(?is).*\bcommonplace\b.*' AND a MATCHES '(?is).*\b(rare#x\w*|other#y)\b.*'",
        "a CONTAINS WORD 'commonplace' AND a CONTAINS WORD ('rare#x*', 'other#y')",
        "a ILIKE '%commonplace%rare#x%'",
        "LOWER(a) MATCHES '[-[:alnum:]]+ commonplace.{1,20}rare#x'",
    ] {
        assert_selective(|number| shape.replace('#', &number.to_string()), "A commonplace Rare42x");
    }
}

#[test]
fn a_literal_is_found_after_any_number_of_near_misses() {
    let mut checked = CheckedIndex::default();
    for number in 0..20 {
        checked.insert(number, 0, &Filter::parse(&format!("a CONTAINS '{}{number}.'", "x".repeat(30))).unwrap());
    }
    for length in 240..300 {
        assert_eq!(checked.matches(&event(&format!("{}0.", "x".repeat(length)))).len(), 1);
    }
}

fn word(random: &mut Random) -> String {
    (0..=random.below(3)).map(|_| *random.pick(&["ab", "ab", "k", "B", "É", "é", "京", "\u{212A}", "Σ"])).collect()
}

fn condition(random: &mut Random, depth: u64) -> String {
    if random.below(3) < depth {
        return format!(
            "({} {} {})",
            condition(random, depth - 1),
            random.pick(&["AND", "OR"]),
            condition(random, depth - 1)
        );
    }
    let tests = r"CONTAINS '1';SUFFIX '1';PREFIX '1';IN ('1', '');BETWEEN '1' AND '12';LIKE '1%2_';ILIKE '%1%';ILIKE '%1_2'
        ;CONTAINS WORD '1';CONTAINS WORD ('1 2', '2*');MATCHES '.*\b1\b.*';MATCHES '(?is).*(1|2).*';MATCHES '(?i)1\W+2.*'
        ;MATCHES '(?s).*1(?i)2?';MATCHES '1[^\s\S]'";
    let test = random.pick(&Vec::from_iter(tests.split(';'))).replace('1', &word(random)).replace('2', &word(random));
    let subject = random.pick(&["a", "a", "a", "a", "b", "LOWER(a)", "CASEFOLD(a)", "UPPER(a)"]);
    format!("{subject} {}{test}", random.pick(&["", "", "", "NOT "]))
}

#[test]
fn searches_agree_with_a_scan_and_leave_nothing_behind() {
    let (random, mut matches) = (&mut Random(seed(1)), 0);
    for (most, words) in [(4, 100), (300, 5)] {
        let (mut checked, mut live) = (CheckedIndex::default(), Vec::new());
        checked.insert(u64::MAX, 0, &Filter::parse("other = 1").unwrap());
        for id in 0..1_000 {
            checked.insert(id, id % 7, &Filter::parse(&condition(random, 2)).unwrap());
            live.push(id);
            if live.len() > most {
                checked.remove(live.swap_remove(random.below(most as u64) as usize));
            }
            let mut text = || -> String {
                (0..random.below(words)).map(|_| word(random) + *random.pick(&["", "", " ", " ", "-", "\n"])).collect()
            };
            matches +=
                checked.matches(&Event::builder().attribute("a", text()).attribute("b", text()).build().unwrap()).len();
        }
        assert!(live.into_iter().all(|id| checked.remove(id)));
        assert!(checked.index.sets.searches.literals.is_empty() && checked.index.slots.attribute_count == 1);
    }
    assert!(matches > 10_000, "{matches}");
}
