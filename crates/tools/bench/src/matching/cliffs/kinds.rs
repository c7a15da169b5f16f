//! The kinds of test in the filter language. Each turns numbers into a test, and a number into a value that passes if
//! the test has that number.

use std::iter::successors;

/// One kind of test. In its templates, `@` is the attribute, and the other placeholders are those of [`fill`].
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) role: Role,
    /// The test, in which `…` is its list.
    test: &'static str,
    /// An item of the list, and the text between two.
    item: [&'static str; 2],
    pub(super) max_items: usize,
    /// The members of an event, as JSON.
    members: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Role {
    /// It has an equality, a list or a literal.
    Key,
    /// It can be selective without any of those.
    Range,
    /// It is selective only by a threshold, which the values of later numbers pass too.
    Threshold,
    /// It has several tests, each of which many numbers share, or which narrow each other.
    Combination,
    /// A value passes unless the test has its number.
    #[value(skip)]
    Exception,
}

use Role::{Combination, Exception, Key, Range, Threshold};

const WORDS: [&str; 2] = ["'$w'", ", "];
const NUMBERS: [&str; 2] = ["$n", ", "];
const WORD: &str = r#""@":"$w""#;
const UPPER: &str = r#""@":"$W""#;
const NUMBER: &str = r#""@":$n"#;
const TEXT: &str = r#""@":"The carrier has reported $w 7 times, near the old bridge""#;
const TAGS: &str = r#""@":["new","$w","rush"]"#;
const ITEMS: &str = r#""@":[{"sku":"other","id":0,"qty":1},{"sku":"$w","id":$n,"qty":3}]"#;
const METRICS: &str = r#""@":[{"name":"load","value":$n},{"name":"m$r","value":$q},{"name":"uptime","value":9e9}]"#;
const DIGITS: &str = r#""@":"m$r","@b":$q"#;
const PAIR: &str = r#""@":"$w","@b":"run $w now""#;
const POINT: &str = r#""@":$y.0001,"@b":$x.0001"#;

const fn list(
    name: &'static str,
    role: Role,
    test: &'static str,
    item: [&'static str; 2],
    members: &'static str,
) -> Kind {
    Kind { name, role, test, item, max_items: 500, members }
}

/// A test that is repeated for each number.
const fn each(name: &'static str, role: Role, test: &'static str, max_items: usize, members: &'static str) -> Kind {
    let between = if matches!(role, Exception) { " AND " } else { " OR " };
    Kind { name, role, test: "(…)", item: [test, between], max_items, members }
}

pub(super) static KINDS: &[Kind] = &[
    each("equality", Key, "@ = '$w'", 1, WORD),
    list("strings", Key, "@ IN (…)", WORDS, WORD),
    list("numbers", Key, "@ IN (…)", NUMBERS, NUMBER),
    list("lower", Key, "LOWER(@) IN (…)", WORDS, UPPER),
    list("upper", Key, "UPPER(@) IN (…)", ["'$W'", ", "], WORD),
    list("coalesce", Key, "COALESCE(@, '') IN (…)", WORDS, WORD),
    list("difference", Key, "@ - @b IN (…)", NUMBERS, r#""@":$n,"@b":0"#),
    list("element", Key, "@[1] IN (…)", WORDS, TAGS),
    list("any-string", Key, "ANY(s IN @ WHERE s IN (…))", WORDS, TAGS),
    list("any-number", Key, "ANY(s IN @ WHERE s IN (…))", NUMBERS, r#""@":[0,$n]"#),
    list("any-lower", Key, "ANY(s IN @ WHERE LOWER(s) IN (…))", WORDS, TAGS),
    list("any-member", Key, "ANY(i IN @ WHERE i.sku IN (…) AND i.qty > 2)", WORDS, ITEMS),
    list("any-id", Key, "ANY(i IN @ WHERE i.id IN (…) AND i.qty = 3)", NUMBERS, ITEMS),
    list("words", Key, "@ CONTAINS WORD (…)", WORDS, TEXT),
    Kind { max_items: 20, ..list("any-prefix", Key, "ANY(s IN @ WHERE …)", ["s PREFIX '$w'", " OR "], TAGS) },
    Kind { max_items: 20, ..list("regex", Key, r"@ MATCHES '.*\b(…) \d+.{0,40}bridge'", ["$w", "|"], TEXT) },
    each("membership", Key, "'$w' IN @", 5, TAGS),
    each("ilike", Key, "@ ILIKE '$w'", 20, UPPER),
    each("prefix", Key, "@ PREFIX 'uploads/$w/'", 20, r#""@":"uploads/$w/a.png""#),
    each("suffix", Key, "@ SUFFIX '.$w.org'", 20, r#""@":"www.$w.org""#),
    each("contains", Key, "@ CONTAINS '$w'", 20, TEXT),
    each("like", Key, "@ LIKE 'The%$w _ times%'", 5, TEXT),
    each("ilike-part", Key, "@ ILIKE '%$W%'", 20, TEXT),
    each("either", Key, "@ = '$w' OR @b CONTAINS '$w'", 5, PAIR),
    each("block", Key, "IN_CIDR(@, '2001:$h::/48')", 3, r#""@":"2001:$h::7""#),
    each("between", Range, "@ BETWEEN $n AND $n.5", 20, NUMBER),
    each("product", Range, "@ * @b BETWEEN $n AND $n.5", 1, r#""@":$n,"@b":1"#),
    each("comparison", Range, "ABS(@ - $n) < @b", 1, r#""@":$n,"@b":1"#),
    each("distance", Range, "DISTANCE(@, @b, $y, $x) < 1", 1, POINT),
    each("polygon", Range, "IN_POLYGON(@, @b, 'POLYGON(($x $y, $x.5 $y, $x $y.5, $x $y))')", 1, POINT),
    each("any-range", Range, "ANY(i IN @ WHERE i.id BETWEEN $n AND $n.5)", 1, ITEMS),
    list("all", Range, "ALL(s IN @ WHERE s IN ('new', 'rush', …))", WORDS, TAGS),
    list("not-in", Exception, "@ NOT IN (…)", WORDS, WORD),
    list("not-words", Exception, "@ NOT CONTAINS WORD (…)", WORDS, TEXT),
    each("not-ilike", Exception, "@ NOT ILIKE '%$w%'", 20, TEXT),
    each("not-member", Exception, "'$w' NOT IN @", 5, TAGS),
    each("or-null", Exception, "(@ <> $n OR @ IS NULL)", 1, NUMBER),
    each("distinct", Exception, "@ IS DISTINCT FROM '$w'", 3, WORD),
    each("not-both", Exception, "NOT (@ ILIKE '$w' AND @b ILIKE '%$w%')", 2, PAIR),
    each("size", Exception, "SIZE(@) < $n + 4", 1, TAGS),
    each("length", Exception, "LENGTH(@) < $n + 9 AND NOT EXISTS @.*", 1, WORD),
];

/// The kinds that serve only as the selective test.
pub(super) static SELECTIVE_KINDS: &[Kind] = &[
    each("threshold", Threshold, "@ >= $n", 1, NUMBER),
    each("product-threshold", Threshold, "@ * @b >= $n", 1, r#""@":$n,"@b":1"#),
    each("cast-threshold", Threshold, "CAST(@ AS DOUBLE) >= $n", 1, r#""@":"$n""#),
    each("element-threshold", Threshold, "@[1] >= $n", 1, r#""@":[0,$n]"#),
    each("any-threshold", Threshold, "ANY(v IN @ WHERE v >= $n)", 1, r#""@":[0,$n]"#),
    each("metric", Threshold, "ANY(m IN @ WHERE m.name = 'load' AND m.value >= $n)", 1, METRICS),
    each("metric-ilike", Threshold, "ANY(m IN @ WHERE m.name ILIKE 'LO%' AND m.value >= $n)", 1, METRICS),
    each("inner-threshold", Threshold, "ANY(r IN @ WHERE ANY(v IN r WHERE v >= $n))", 1, r#""@":[[0],[1,$n]]"#),
    each("pair", Combination, "@ = 'm$r' AND @b = $q", 1, DIGITS),
    each("name-threshold", Combination, "@ = 'm$r' AND @b >= $q", 1, DIGITS),
    each("any-pair", Combination, "ANY(m IN @ WHERE m.name = 'm$r' AND m.value = $q)", 1, METRICS),
    each("metrics", Combination, "ANY(m IN @ WHERE m.name = 'm$r' AND m.value >= $q)", 1, METRICS),
    each("two-members", Combination, "'m$r' IN @ AND $q IN @", 1, r#""@":["m$r",$q]"#),
    each("two-words", Combination, "@ CONTAINS WORD 'row$r' AND @ CONTAINS WORD 'lot$q'", 1, r#""@":"row$r of lot$q""#),
    each("two-blocks", Combination, "IN_CIDR(@, '2001::/16') AND IN_CIDR(@, '2001:$h::/48')", 1, r#""@":"2001:$h::7""#),
    each(
        "two-distances",
        Combination,
        "DISTANCE(@[0], @[1], 0, 90) < 19000 AND DISTANCE(@[0], @[1], $y, $x) < 1",
        1,
        r#""@":[$y.0001,$x.0001]"#,
    ),
];

impl Kind {
    pub(super) fn test(&self, attribute: &str, numbers: impl Iterator<Item = usize>) -> String {
        let [item, between] = self.item;
        self.test.replace('…', &Vec::from_iter(numbers.map(|it| fill(item, it))).join(between)).replace('@', attribute)
    }

    pub(super) fn members(&self, attribute: &str, number: usize) -> String {
        fill(self.members, number).replace('@', attribute)
    }
}

/// Writes a number as digits for `$n`, as a word for `$w` and `$W`, as two groups of an address for `$h`, as
/// degrees for `$x` and `$y`, and as its quotient and remainder by 100 for `$q` and `$r`.
fn fill(template: &str, number: usize) -> String {
    let scattered = number as u64 * 2_654_435_761;
    let digits = successors(Some(scattered), |rest| Some(rest / 26)).take(7);
    let word = |first: u8| digits.clone().map(move |rest| char::from(first + (rest % 26) as u8));
    let mut parts = template.split('$');
    let mut text = String::with_capacity(template.len() + 16) + parts.next().unwrap_or_default();
    for (placeholder, rest) in parts.map(|part| part.split_at(1)) {
        match placeholder {
            "w" => text.extend(word(b'a')),
            "W" => text.extend(word(b'A')),
            "h" => text += &format!("{:x}:{:x}", number >> 16, number & 0xFFFF),
            "q" => text += &(number / 100).to_string(),
            "r" => text += &(number % 100).to_string(),
            "x" => text += &(number % 179).to_string(),
            "y" => text += &(number / 179 % 80).to_string(),
            _ => text += &number.to_string(),
        }
        text += rest;
    }
    text
}
