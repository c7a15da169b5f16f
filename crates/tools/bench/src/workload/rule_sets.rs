//! Synthetic rule sets, modelled on published ones for user agents, log lines, URLs, literature, map objects and
//! the detection of attacks.
//!
//! Each test is generated both as a filter and as a regular expression, so that other engines can run the same rules.

use crate::random::{Random, Zipf};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A kind of rule set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    Agents,
    Logs,
    Urls,
    Words,
    WordLists,
    Substrings,
    TwoFields,
    Places,
    Detection,
}

/// The strings of an event, by attribute.
pub(crate) type Fields = BTreeMap<&'static str, String>;

/// One condition of a rule.
#[derive(Serialize)]
pub(crate) struct Group {
    pub(crate) filter: String,
    /// Attributes and unanchored regular expressions, of which one must match.
    any_of: Vec<(&'static str, String)>,
    /// For an exception, `any_of` is empty, and not all of these may match.
    not_all_of: Vec<(&'static str, String)>,
}

impl Group {
    fn new(filter: String, any_of: Vec<(&'static str, String)>) -> Group {
        Group { not_all_of: Vec::new(), filter, any_of }
    }
}

/// Rules, each of which is the AND of its groups, and events for them.
#[derive(Serialize)]
pub(crate) struct RuleSet {
    pub(crate) rules: Vec<Vec<Group>>,
    pub(crate) events: Vec<Fields>,
}

pub(crate) fn generate(kind: Kind, events: usize, seed: u64) -> RuleSet {
    let random = &mut Random::new(seed, 0);
    match kind {
        Kind::Agents => agents(events, random),
        Kind::Logs => logs(events, random),
        Kind::Urls => urls(events, random),
        Kind::Words | Kind::WordLists | Kind::Substrings | Kind::TwoFields => searches(kind, events, random),
        Kind::Detection => detection(events, random),
        Kind::Places => places(events, random),
    }
}

/// Some letters are more frequent than others, so that words have parts in common.
fn word(syllables: usize, random: &mut Random) -> String {
    let mut letter = |all: &str| char::from(all.as_bytes()[(random.unit().powi(2) * all.len() as f64) as usize]);
    let letters = (0..syllables).flat_map(|_| [letter("tnrslcdmpgvfbhwk"), letter("eaiou"), letter("  nsrlt")]);
    letters.filter(|letter| *letter != ' ').collect()
}

fn vocabulary(count: usize, syllables: [usize; 2], random: &mut Random) -> Vec<String> {
    (0..count).map(|_| word(random.between(syllables[0], syllables[1]), random)).collect()
}

fn capitalised(text: &str) -> String {
    text[..1].to_uppercase() + &text[1..]
}

fn search_for(attribute: &'static str, regex: String) -> Group {
    let filter = match regex.strip_prefix('^') {
        Some(anchored) => format!("{attribute} MATCHES '{anchored}'"),
        None => format!("{attribute} MATCHES '.*{regex}.*'"),
    };
    Group::new(filter, vec![(attribute, regex)])
}

fn equality(attribute: &'static str, value: &str) -> Group {
    Group::new(format!("{attribute} = '{value}'"), vec![(attribute, format!("^{value}$"))])
}

fn agents(events: usize, random: &mut Random) -> RuleSet {
    let names: Vec<String> = vocabulary(1_270, [2, 2], random).iter().map(|it| capitalised(it)).collect();
    let rule = |name: &String| {
        let common = random.pick(&["Browser", "System", "Mobile", "Engine"]);
        let regex = match random.below(100) {
            0..38 => format!(r"; {{0,2}}({name})[ _]?([^;/]{{1,100}}?)(?: Build|\) Engine)"),
            38 => format!(r"; {{0,2}}((?:{name} |)[A-C]\d{{3,4}}[^;/]{{0,40}})(?: Build|\) Engine)"),
            39..74 => format!(r"({name})/(\d+)\.(\d+)(?:\.(\d+)|)"),
            74..97 => format!(r"{common}.{{1,{}}}({name})/(\d+)\.(\d+)", 100 * random.between(1, 3)),
            97 => format!(r"({common})[ /](\d+){}", r"(?:\.(\d+)|)".repeat(random.below(4))),
            _ => {
                let crawlers = vocabulary(random.between(20, 150), [2, 2], random);
                format!(r"({})[ /](\d+)\.(\d+)", Vec::from_iter(crawlers.iter().map(|it| capitalised(it))).join("|"))
            }
        };
        vec![search_for("text", if random.chance(0.05) { format!("(?i){regex}") } else { regex })]
    };
    let rules = names.iter().map(rule).collect();
    let event = |_| {
        let (name, other, [a, b, c]) = (random.pick(&names), word(3, random), [40, 40, 900].map(|it| random.below(it)));
        let text = match random.chance(0.5) {
            true => format!(
                "Browser/5.0 (U; System {a}.{b}; en-gb; {name} X{c} Build/{other}) Engine/537.36 (like Other) Mobile {b}.{a}"
            ),
            false => format!("{name}/{a}.{b}.{c} (compatible; +https://{other}.example/)"),
        };
        Fields::from([("text", text)])
    };
    RuleSet { rules, events: (0..events).map(event).collect() }
}

fn logs(events: usize, random: &mut Random) -> RuleSet {
    // A `#` in an example becomes a number.
    const VALUES: [[&str; 2]; 4] = [
        ["[0-9]+", "#"],
        ["[^ ]+", "user#"],
        ["[-._[:alnum:]]+", "host-#.example"],
        [r"[0-9]{1,3}(\.[0-9]{1,3}){3}", "192.0.2.#"],
    ];
    let (programs, words) = (vocabulary(170, [2, 2], random), vocabulary(1_500, [1, 3], random));
    let (of_programs, of_words) = (Zipf::new(programs.len()), Zipf::new(words.len()));
    let (mut rules, mut lines) = (Vec::new(), Vec::new());
    for _ in 0..1_870 {
        let (program, first) = (&programs[of_programs.draw(random)], random.pick(&words));
        let mut regex =
            format!(r"^(\w{{3}} [ :0-9]{{11}}|[0-9T:.+-]{{32}}) [._[:alnum:]-]+ {program}\[[0-9]+\]: {first}");
        let mut line = format!("server {program}[#]: {first}");
        for _ in 0..=libm::exp(1.7 + 0.75 * random.normal()) as usize {
            let (word, other) = (&words[of_words.draw(random)], random.pick(&words));
            let [part, example] = match random.below(100) {
                0..68 => [word.clone(), word.clone()],
                68..91 => random.pick(&VALUES).map(String::from),
                91..94 => [format!("({word}|{other})"), word.clone()],
                _ => [format!("({other} )?{word}"), word.clone()],
            };
            regex.extend([" ", &part]);
            line.extend([" ", &example]);
        }
        rules.push(vec![search_for("text", regex + "$")]);
        lines.push(line);
    }
    let of_lines = Zipf::new(lines.len());
    let event = |number: usize| {
        let line = lines[of_lines.draw(random)].replace('#', &random.below(256).to_string());
        let time = format!("{:02}:{:02}:{:02}", number / 3_600 % 24, number / 60 % 60, number % 60);
        Fields::from([("text", format!("Jan 31 {time} {line}{}", random.pick(&["", " (again)"])))])
    };
    RuleSet { rules, events: (0..events).map(event).collect() }
}

fn urls(events: usize, random: &mut Random) -> RuleSet {
    let names = vocabulary(64_000, [3, 5], random);
    let domain = |it: String| it + *random.pick(&[".com", ".com", ".com", ".net", ".org", ".site"]);
    let hosts: Vec<String> = names.into_iter().map(domain).collect();
    let paths: Vec<String> = hosts.iter().map(|_| format!("/{}-{}/", word(2, random), word(2, random))).collect();
    let rule = |number: usize| {
        let (host, path) = (&hosts[number], &paths[number]);
        let escaped = host.replace('.', r"\.");
        let any_of = vec![("host", format!(r"(^|\.){escaped}$"))];
        let under = Group::new(format!("host = '{host}' OR host SUFFIX '.{host}'"), any_of);
        match number % 25 {
            0 => vec![Group::new(format!("url CONTAINS '{path}'"), vec![("url", path.clone())])],
            1 | 2 => vec![under, search_for("url", format!(r"^[a-z]+://([^/?#]*\.)?{escaped}{path}.*"))],
            3 | 4 => vec![under, equality("kind", "script")],
            _ => vec![under],
        }
    };
    let event = |_| {
        // Half of the events meet a rule with a path.
        let kinds = *random.pick(&[3, 25]);
        let number = random.below(hosts.len() / 25) * 25 + random.below(kinds);
        let (host, kind) = (format!("www.{}", hosts[number]), random.pick(&["script", "image"]).to_string());
        Fields::from([
            ("url", format!("https://{host}{}{}.js", paths[number], word(2, random))),
            ("host", host),
            ("kind", kind),
        ])
    };
    RuleSet { rules: (0..58_000).map(rule).collect(), events: (0..events).map(event).collect() }
}

/// Returns the test for any of some words and phrases, each of which may end in `*`.
fn any_term(kind: Kind, terms: &[String]) -> Group {
    if let Kind::Words | Kind::WordLists = kind {
        let regexes: Vec<String> = terms.iter().map(|it| it.replace(' ', r"\W+").replace('*', r"\w*")).collect();
        let filter = match kind {
            Kind::Words => format!(r"text MATCHES '(?is).*\b({})\b.*'", regexes.join("|")),
            _ => format!("text CONTAINS WORD ('{}')", terms.join("', '")),
        };
        let alone = |regex: &String| ("text", format!(r"(?i)\b{regex}\b").replace(r"\w*\b", ""));
        return Group::new(filter, regexes.iter().map(alone).collect());
    }
    let attributes: &[&str] = if kind == Kind::TwoFields { &["title", "text"] } else { &["text"] };
    let pairs = || terms.iter().flat_map(|term| attributes.iter().map(|it| (*it, term.trim_end_matches('*'))));
    Group::new(
        Vec::from_iter(pairs().map(|(attribute, term)| format!("{attribute} ILIKE '%{term}%'"))).join(" OR "),
        pairs().map(|(attribute, term)| (attribute, format!("(?i){term}"))).collect(),
    )
}

fn searches(kind: Kind, events: usize, random: &mut Random) -> RuleSet {
    let words = [vocabulary(40, [1, 1], random), vocabulary(20_000, [2, 4], random)].concat();
    let (of_words, of_sizes) = (Zipf::new(words.len()), [1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 4, 6, 12]);
    let topics: Vec<usize> =
        std::iter::repeat_with(|| of_words.draw(random)).filter(|it| *it > 250).take(900).collect();
    let term = |random: &mut Random| {
        let phrase: Vec<&str> = (0..*random.pick(&[1, 1, 2])).map(|_| &*words[*random.pick(&topics)]).collect();
        phrase.join(" ") + if random.chance(0.45) { "*" } else { "" }
    };
    let group =
        |random: &mut Random| any_term(kind, &Vec::from_iter((0..*random.pick(&of_sizes)).map(|_| term(random))));
    let rules =
        (0..380).map(|_| (0..*random.pick(&[2, 2, 2, 2, 3, 3, 3, 4])).map(|_| group(random)).collect()).collect();
    let mut sentence = || {
        let all: Vec<&str> = (0..random.between(12, 28)).map(|_| &*words[of_words.draw(random)]).collect();
        capitalised(&all.join(" ")) + ". "
    };
    let event = |_| Fields::from([("title", sentence()), ("text", (0..14).map(|_| sentence()).collect())]);
    RuleSet { rules, events: (0..events).map(event).collect() }
}

fn places(events: usize, random: &mut Random) -> RuleSet {
    const TAGS: [&str; 3] = ["name", "brand", "operator"];
    let (categories, of_categories) = (vocabulary(1_600, [3, 4], random), Zipf::new(250));
    let brand =
        |_| (&categories[of_categories.draw(random)], vocabulary(*random.pick(&[1, 1, 1, 2, 4]), [3, 5], random));
    let brands: Vec<_> = (0..16_400).map(brand).collect();
    let rule = |(category, names): &(&String, Vec<String>)| {
        let filter = TAGS.map(|tag| format!("LOWER({tag}) IN ('{}')", names.join("', '"))).join(" OR ");
        let any_of = TAGS.map(|tag| (tag, format!("(?i)^({})$", names.join("|")))).into();
        vec![equality("category", category), Group::new(filter, any_of)]
    };
    let event = |_| {
        let (category, names) = random.pick(&brands);
        let name = capitalised(&names[0]);
        Fields::from([
            ("category", (*category).clone()),
            ("name", name.clone()),
            ("brand", name),
            ("operator", word(4, random)),
        ])
    };
    let rules = categories.iter().map(|it| vec![equality("category", it)]).chain(brands.iter().map(rule)).collect();
    RuleSet { rules, events: (0..events).map(event).collect() }
}

/// A test of a detection rule, with a value that passes it.
struct Clause {
    attribute: &'static str,
    filter: String,
    regex: String,
    example: String,
}

/// The first attributes of a source hold command lines and paths, and the others names.
fn clause(attributes: &'static [String], place: usize, term: &str) -> Clause {
    let (pattern, regex, example) = match place {
        0 | 3 => {
            (format!("% -{term}%"), format!(" -{term}"), format!("Run.exe /Quiet -{term} C:/Users/Public/Report.txt"))
        }
        1 | 2 => (format!("%/{term}.exe"), format!(r"/{term}\.exe$"), format!("C:/Program Files/Tools/{term}.EXE")),
        _ => (term.to_owned(), format!("^{term}$"), capitalised(term)),
    };
    let attribute = &*attributes[place];
    Clause { attribute, filter: format!("{attribute} ILIKE '{pattern}'"), regex: format!("(?i){regex}"), example }
}

/// Each of 27 sources of events has ten attributes. A rule selects by up to three, and may have exceptions.
fn detection(events: usize, random: &mut Random) -> RuleSet {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| (0..270).map(|it| format!("field{it}")).collect());
    let (sources, terms) = (Vec::from_iter(NAMES.chunks(10)), vocabulary(12_000, [2, 4], random));
    let (of_sources, of_places, of_common) = (Zipf::new(sources.len()), Zipf::new(10), Zipf::new(300));
    let term = |common: f64, random: &mut Random| {
        if random.chance(common) { &terms[of_common.draw(random)] } else { random.pick(&terms) }
    };
    let joined = |all: &[Clause], word: &str| Vec::from_iter(all.iter().map(|it| &*it.filter)).join(word);
    let regexes = |all: &[Clause]| Vec::from_iter(all.iter().map(|it| (it.attribute, it.regex.clone())));
    let (mut rules, mut examples) = (Vec::new(), Vec::new());
    for _ in 0..3_600 {
        let (source, selections) = (of_sources.draw(random), *random.pick(&[1, 1, 2, 2, 2, 3]));
        let (mut rule, mut example) = (vec![equality("source", &format!("s{source}"))], Fields::new());
        for (order, place) in random.distinct(selections, |it| of_places.draw(it)).into_iter().enumerate() {
            let (count, common) = (*random.pick(&[1, 1, 1, 1, 2, 2, 3, 4, 8, 20]), if order == 0 { 0.0 } else { 0.5 });
            let any = Vec::from_iter((0..count).map(|_| clause(sources[source], place, term(common, random))));
            example.insert(any[0].attribute, any[0].example.clone());
            rule.push(Group::new(joined(&any, " OR "), regexes(&any)));
        }
        for _ in 0..if random.chance(0.25) { *random.pick(&[1, 1, 1, 1, 2, 2, 2, 3, 4, 12]) } else { 0 } {
            let count = random.between(1, 2);
            let places = random.distinct(count, |it| it.below(10));
            let all = Vec::from_iter(places.into_iter().map(|place| clause(sources[source], place, term(0.5, random))));
            let filter = format!("NOT ({})", joined(&all, " AND "));
            rule.push(Group { filter, any_of: Vec::new(), not_all_of: regexes(&all) });
        }
        rules.push(rule);
        examples.push((source, example));
    }
    let event = |_| {
        let (source, example) = random.pick(&examples);
        let usual = (0..10).map(|place| clause(sources[*source], place, term(0.9, random)));
        let mut fields: Fields = usual.map(|it| (it.attribute, it.example)).collect();
        fields.insert("source", format!("s{source}"));
        if random.chance(0.2) {
            fields.extend(example.clone());
        }
        fields
    };
    RuleSet { rules, events: (0..events).map(event).collect() }
}
