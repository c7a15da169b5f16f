//! The last topics of the events that a leaf's invitation keeps at its site. They reveal a mistyped topic.

use crate::envelope::printable;
use std::collections::VecDeque;

const MAX_TOPICS: usize = 5;
/// Only so much of a topic is kept.
const MAX_BYTES: usize = 256;

/// Distinct topics, latest first.
#[derive(Debug, Default)]
pub(crate) struct LocalTopics(VecDeque<String>);

impl LocalTopics {
    pub(super) fn note(&mut self, topic: &str) {
        let topic = &topic[..topic.floor_char_boundary(MAX_BYTES)];
        let known = self.0.iter().position(|it| it == topic).and_then(|index| self.0.remove(index));
        self.0.push_front(known.unwrap_or_else(|| topic.to_owned()));
        self.0.truncate(MAX_TOPICS);
    }

    pub(crate) fn latest_first(&self) -> Vec<String> {
        self.0.iter().map(|topic| printable(topic)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_topic_displaces_no_other() {
        let mut topics = LocalTopics::default();
        for topic in ["a", "b", "c", "d", "e", "f", "c", "c", "c", "c", "c"] {
            topics.note(topic);
        }
        assert_eq!(topics.latest_first(), ["c", "f", "e", "d", "b"]);
    }
}
