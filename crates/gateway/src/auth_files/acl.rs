//! Topic permissions from an ACL file in Mosquitto's format.
//!
//! 1. `topic` lines belong to the preceding `user` line. Those before the first one apply to anonymous clients.
//! 2. `pattern` lines apply to all clients, with `%c` replaced by the client id and `%u` by the user name.
//! 3. The client's `topic` lines decide first, and the patterns only if none of those does. In each group, a matching
//!    `deny` wins. A topic that no line allows is denied.
//! 4. A client whose id or user name contains `+` or `#` gets nothing from the patterns.
//! 5. A name cannot add levels or lead to a `$` topic: a pattern allows nothing if its placeholder would do that.
//!    Mosquitto has the first four rules, but not this one.

use super::lines;
use crate::topics;
use enroute_filter::{Filter, Limits};
use parking_lot::RwLock;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A parsed ACL file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AclFile {
    anonymous: Arc<[Rule]>,
    users: HashMap<String, Arc<[Rule]>>,
    patterns: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Rule {
    permission: Permission,
    /// A topic filter.
    topic: String,
}

/// What a line allows, or what a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Permission {
    Deny,
    Read,
    Write,
    ReadWrite,
}

/// The lines that apply to one client. In both lists, those that deny come first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientRules {
    own: Arc<[Rule]>,
    patterns: Vec<Rule>,
}

/// A client's current rules, which a reload can replace while the client stays connected.
#[derive(Debug)]
pub(crate) struct TopicRights {
    /// `None` if there is no ACL file.
    rules: RwLock<Option<ClientRules>>,
    /// Whether the rules have narrowed one of the client's subscriptions at the broker.
    has_narrowed: AtomicBool,
}

impl AclFile {
    pub(crate) fn parse(bytes: &[u8]) -> Result<AclFile, String> {
        let (mut topics, mut patterns) = (HashMap::<Option<&str>, Vec<Rule>>::new(), Vec::new());
        let mut user = None;
        for line in lines(bytes) {
            let (number, line) = line?;
            let rule = |text| Rule::parse(text).map_err(|reason| format!("line {number}: {reason}"));
            match split_word(line) {
                ("user", name) if !name.is_empty() => user = Some(name),
                ("topic", rest) => topics.entry(user).or_default().push(rule(rest)?),
                ("pattern", rest) => patterns.push(rule(rest)?),
                _ => {
                    return Err(format!("line {number}: expected `user NAME`, `topic ...` or `pattern ...`"));
                }
            }
        }
        for rules in topics.values_mut().chain([&mut patterns]) {
            rules.sort_by_key(|rule| rule.permission != Permission::Deny);
        }
        let anonymous = topics.remove(&None).unwrap_or_default().into();
        let users = topics.into_iter().filter_map(|(user, rules)| Some((user?.to_owned(), rules.into()))).collect();
        Ok(AclFile { anonymous, users, patterns })
    }

    /// Returns the rules of a client. HTTP clients have no id.
    pub(crate) fn rules(&self, user: Option<&str>, client_id: Option<&str>) -> ClientRules {
        let own = match user {
            Some(user) => self.users.get(user).cloned().unwrap_or_default(),
            None => Arc::clone(&self.anonymous),
        };
        let has_wildcard = [user, client_id].into_iter().flatten().any(|name| name.contains(['+', '#']));
        let patterns = self.patterns.iter().filter(|_| !has_wildcard);
        ClientRules { own, patterns: patterns.filter_map(|pattern| pattern.expand(user, client_id)).collect() }
    }
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).map_or((text, ""), |(word, rest)| (word, rest.trim_ascii_start()))
}

impl Rule {
    fn parse(text: &str) -> Result<Rule, String> {
        let (permission, topic) = match split_word(text) {
            ("", _) => return Err("the topic is missing".to_owned()),
            (topic, "") => (Permission::ReadWrite, topic),
            ("read", topic) => (Permission::Read, topic),
            ("write", topic) => (Permission::Write, topic),
            ("readwrite", topic) => (Permission::ReadWrite, topic),
            ("deny", topic) => (Permission::Deny, topic),
            (other, _) => return Err(format!("expected read, write, readwrite or deny, not {other:?}")),
        };
        let levels = topic.strip_suffix("/#").unwrap_or(topic).split('/');
        if topic != "#" && levels.into_iter().any(|level| level != "+" && level.contains(['+', '#'])) {
            return Err(format!("invalid topic filter {topic:?}: + must be a whole level, and # the last level"));
        }
        Ok(Rule { permission, topic: topic.to_owned() })
    }

    /// Replaces the placeholders in one pass, so that a name which contains one stays literal.
    fn expand(&self, user: Option<&str>, client_id: Option<&str>) -> Option<Rule> {
        let mut parts = self.topic.split('%');
        let mut topic = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) = match part.split_at_checked(1) {
                Some(("c", rest)) => (client_id?, rest),
                Some(("u", rest)) => (user?, rest),
                _ => ("%", part),
            };
            let escapes = name.is_empty() || name.contains('/') || topic.is_empty() && name.starts_with('$');
            if escapes && self.permission != Permission::Deny {
                return None;
            }
            topic.extend([name, rest]);
        }
        Some(Rule { permission: self.permission, topic })
    }

    fn grants(&self, wanted: Permission) -> bool {
        self.permission == wanted || self.permission == Permission::ReadWrite
    }
}

/// Returns whether a topic filter matches a topic, as defined in section 4.7 of MQTT 5.
pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && !filter.starts_with('$') {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        if levels.next().is_none_or(|level| wanted != "+" && wanted != level) {
            return false;
        }
    }
    levels.next().is_none()
}

impl ClientRules {
    fn all(&self) -> impl Iterator<Item = &Rule> {
        self.own.iter().chain(&self.patterns)
    }

    fn allows(&self, wanted: Permission, topic: &str) -> bool {
        let mut relevant = self.all().filter(|rule| rule.permission == Permission::Deny || rule.grants(wanted));
        relevant.find(|rule| matches(&rule.topic, topic)).is_some_and(|rule| rule.grants(wanted))
    }

    fn readable(&self) -> impl Iterator<Item = &str> {
        self.all().filter(|rule| rule.grants(Permission::Read)).map(|rule| rule.topic.as_str())
    }

    /// Returns the part of a filter that some line allows, or `None` if that is all of it or too large for a filter.
    fn narrow(&self, requested: &Filter) -> Option<Filter> {
        let (limits, mut parts) = (Limits::default(), Vec::new());
        for topic in self.readable() {
            let part = topics::filter(topic).ok()?.and(requested, &limits).ok()?;
            if part == *requested {
                return None;
            }
            parts.extend_from_slice(part.conjunctions());
        }
        Filter::any_of(parts, &limits).ok()
    }

    /// Returns the sorted topic filters of the `deny` lines that can apply to the events of a filter.
    fn denials(&self, filter: &Filter) -> Vec<String> {
        let mut denials = Vec::new();
        for rule in self.all() {
            let Ok(topics) = topics::filter(&rule.topic) else { continue };
            let part = topics.and(filter, &Limits::default()).ok();
            if rule.grants(Permission::Read) && part.as_ref() == Some(filter) {
                break;
            }
            if rule.permission == Permission::Deny && part != Some(Filter::never()) {
                denials.push(rule.topic.clone());
            }
        }
        denials.sort_unstable();
        denials
    }
}

impl TopicRights {
    pub(crate) fn new(rules: Option<ClientRules>) -> TopicRights {
        TopicRights { rules: RwLock::new(rules), has_narrowed: AtomicBool::new(false) }
    }

    /// Returns whether the client may read or write a topic. An ACL file denies every event without one.
    pub(crate) fn allows<'a>(&self, wanted: Permission, topic: impl FnOnce() -> Option<&'a str>) -> bool {
        self.rules.read().as_ref().is_none_or(|rules| topic().is_some_and(|topic| rules.allows(wanted, topic)))
    }

    /// Narrows a subscription, so that messages which the client may not read are neither forwarded nor queued. This
    /// only saves work: the result ignores `deny`, so each delivery must still be checked.
    pub(crate) fn narrow(&self, requested: Filter) -> Filter {
        let rules = self.rules.read();
        let Some(narrowed) = rules.as_ref().and_then(|rules| rules.narrow(&requested)) else { return requested };
        self.has_narrowed.store(true, Ordering::Relaxed);
        narrowed
    }

    /// Returns the denied topic filters that a narrowed subscription may still match.
    pub(crate) fn denials(&self, filter: &Filter) -> Vec<String> {
        self.rules.read().as_ref().map(|rules| rules.denials(filter)).unwrap_or_default()
    }

    /// Applies new rules. Returns `false` if the client must subscribe again, because it may now read topics that were
    /// removed from its subscriptions.
    pub(crate) fn replace(&self, new: Option<ClientRules>) -> bool {
        let mut rules = self.rules.write();
        let old = std::mem::replace(&mut *rules, new);
        let Some(old) = old.filter(|_| self.has_narrowed.load(Ordering::Relaxed)) else { return true };
        let was_readable: HashSet<&str> = old.readable().collect();
        rules.as_ref().is_some_and(|new| new.readable().all(|topic| was_readable.contains(topic)))
    }

    pub(crate) fn rules(&self) -> Option<ClientRules> {
        self.rules.read().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = include_str!("../../testdata/acl.txt");

    fn rules(text: &str, user: &str, client_id: &str) -> ClientRules {
        AclFile::parse(text.as_bytes()).unwrap().rules(Some(user).filter(|user| *user != "-"), Some(client_id))
    }

    #[test]
    fn the_table_of_cases_holds() {
        let saved_on_windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        for case in include_str!("../../testdata/acl-cases.txt").lines().filter(|line| !line.starts_with("//")) {
            let [user, id, topic, expected] = case.split('|').map(str::trim).collect::<Vec<_>>()[..] else { panic!() };
            for text in [FILE, &saved_on_windows] {
                let rules = rules(text, user, id);
                let allowed = [Permission::Read, Permission::Write].map(|wanted| rules.allows(wanted, topic));
                assert_eq!(allowed, [expected.contains('r'), expected.contains('w')], "{case}");
            }
        }
    }

    #[test]
    fn an_invalid_line_is_an_error() {
        for line in ["topic", "user", "topic raed a", "topic a/#/b", "pattern deny a+", "topics a", "topic #/#"] {
            let error = AclFile::parse(format!("# comment\n\n{line}").as_bytes()).unwrap_err();
            assert!(error.starts_with("line 3: "), "{line}: {error}");
        }
    }

    #[test]
    fn only_the_denials_that_can_apply_are_reported() {
        let rules = rules("topic a/#\ntopic deny a/b\npattern #\npattern deny +/%c", "-", "x");
        let denials = |topic| rules.denials(&topics::filter(topic).unwrap()).join(" ");
        assert_eq!(["a/+", "a/x", "b/+", "b/y"].map(denials), ["a/b", "", "+/x", ""]);
    }

    #[test]
    fn only_wider_rules_need_a_new_subscription() {
        let filter = |topic| topics::filter(topic).unwrap();
        let rights = TopicRights::new(Some(rules("pattern read a/%c/#", "-", "x")));
        assert_eq!(rights.narrow(filter("a/x/+")), filter("a/x/+"));
        assert!(rights.replace(Some(rules("pattern read a/%c/#\ntopic b", "-", "x"))));
        assert_eq!(rights.narrow(filter("a/+/t")), filter("a/x/t"));
        assert_eq!(rights.narrow(filter("c")), Filter::never());
        assert!(rights.replace(Some(rules("topic b\ntopic write c", "-", "x"))));
        assert!(!rights.replace(Some(rules("topic b\ntopic c", "-", "x"))));
    }
}
