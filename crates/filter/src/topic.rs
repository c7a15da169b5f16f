//! The translation of an MQTT topic filter into tests of the attributes `topic.l1`, `topic.l2` and so on. Subscriptions,
//! rights and the suggestions in messages all use it, so a broker can relate their filters. It is internal to Enroute.

/// The test of one level of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelTest<'a> {
    /// The level is this text.
    Equals(&'a str),
    /// The topic has the level.
    Present,
    /// The level does not start with `$`. Such topics are reserved, and a wildcard in the first level skips them.
    NotReserved,
    /// The topic ends before the level.
    Absent,
}

/// Returns the tests from the first level on, or `None` if a wildcard is misplaced. In the pattern, `+` matches one
/// level and a final `#` matches any number.
pub fn level_tests(pattern: &str) -> Option<Vec<LevelTest<'_>>> {
    let mut levels: Vec<&str> = pattern.split('/').collect();
    let is_open = levels.pop_if(|level| *level == "#").is_some();
    let mut tests = Vec::with_capacity(levels.len() + 1);
    for level in levels {
        tests.push(match level {
            "+" if tests.is_empty() => LevelTest::NotReserved,
            "+" => LevelTest::Present,
            _ if level.contains(['+', '#']) => return None,
            _ => LevelTest::Equals(level),
        });
    }
    if tests.is_empty() {
        tests.push(LevelTest::NotReserved);
    }
    if !is_open {
        tests.push(LevelTest::Absent);
    }
    Some(tests)
}

/// The attribute of a level. The first level has the index 0.
pub fn level_name(index: usize) -> String {
    format!("topic.l{}", index + 1)
}
