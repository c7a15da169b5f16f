//! Operations that a broker's access rules deny.

use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The maximum number of characters of a filter in an error message.
const MAX_SHOWN_CHARS: usize = 1_000;

/// The reason why the access rules deny an operation, and what they would permit instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Denial {
    /// The client as the rules identify it, for example by its peer id.
    pub client: Arc<str>,
    /// The rule that applies to the client, if any.
    pub rule: Option<Arc<str>>,
    /// The right that the operation needs.
    pub right: Right,
    /// The events for which the client has that right. A filter that never matches means none.
    pub may: Filter,
    /// The permitted part of the client's filter, if it sent a filter and part of it is permitted.
    pub instead: Option<Filter>,
}

/// A right that access rules grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Right {
    /// The right to publish and advertise events.
    Publish,
    /// The right to receive events through any kind of subscription.
    Subscribe,
    /// The admin right: to read the status, reload the rules and delete the durable subscriptions of other clients.
    Operate,
}

impl Denial {
    /// Creates a denial that permits nothing. [`Denial::with_permitted`] adds what the client may do.
    pub fn new(client: Arc<str>, rule: Option<Arc<str>>, right: Right) -> Denial {
        Denial { client, rule, right, may: Filter::never(), instead: None }
    }

    /// Sets the events that the client may publish or subscribe to, and the permitted part of its own filter.
    #[must_use]
    pub fn with_permitted(mut self, may: Filter, instead: Option<Filter>) -> Denial {
        (self.may, self.instead) = (may, instead);
        self
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(rule) = &self.rule else {
            // Gateway users have names instead of peer ids, so the hint about keys does not apply to them.
            let hint = match self.client.contains([':', ' ']) {
                true => "ask the broker's operator to add one",
                false => "ask the broker's operator to add this peer id to one (the client needs a persistent key)",
            };
            return write!(f, "no access rule of this broker names {}: {hint}", self.client);
        };
        write!(f, "the access rule '{rule}' ")?;
        let nothing = self.may == Filter::never();
        match self.right {
            Right::Operate => {
                return f.write_str("does not let this client administer the broker, which needs admin = true");
            }
            Right::Publish if nothing => return f.write_str("lets this client publish nothing"),
            Right::Subscribe if nothing => return f.write_str("lets this client subscribe to nothing"),
            Right::Publish => write!(f, "lets this client publish only what matches: {}", abbreviate(&self.may))?,
            Right::Subscribe => {
                write!(f, "lets this client subscribe only to what matches: {}", abbreviate(&self.may))?
            }
        }
        match &self.instead {
            Some(instead) => write!(f, "; this would pass: {}", abbreviate(instead)),
            None => Ok(()),
        }
    }
}

fn abbreviate(filter: &Filter) -> String {
    let text = format!("{filter:#}");
    match text.char_indices().nth(MAX_SHOWN_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_says_what_would_pass() {
        let filter = |text: &str| Filter::parse(text).unwrap();
        let denial = |rule: Option<&str>, right| Denial::new("12D3KooW".into(), rule.map(Into::into), right);
        assert!(denial(None, Right::Publish).to_string().contains("no access rule of this broker names 12D3KooW"));
        let nothing = denial(Some("sensors"), Right::Subscribe).to_string();
        assert_eq!(nothing, "the access rule 'sensors' lets this client subscribe to nothing");
        let some =
            denial(Some("sensors"), Right::Subscribe).with_permitted(filter("a = 1"), Some(filter("a = 1 AND b = 2")));
        assert!(some.to_string().ends_with("only to what matches: a = 1; this would pass: a = 1 AND b = 2"), "{some}");
        let long =
            denial(Some("x"), Right::Publish).with_permitted(filter(&format!("a = '{}'", "é".repeat(2_000))), None);
        assert!(long.to_string().chars().count() < 1_100 && long.to_string().ends_with('…'));
    }
}
