//! An individual link in a scenario.

use crate::ScenarioError;
use crate::scenario::units::{rate, round_non_negative, whole};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// A link with the names of its ends and its own properties. Omitted properties come from [`crate::LinkSettings`]. A
/// file may also write it as `["a", "b"]`, or as `["a", "b", 4100]` with the delay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkPlan {
    /// The names of the brokers at its ends.
    pub ends: [String; 2],
    /// The one-way delay in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "whole")]
    pub delay_us: Option<u64>,
    /// Bytes per second, or a string such as `"10 Gbit/s"`, in each direction.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "rate")]
    pub bandwidth: Option<u64>,
    /// The most event bytes that may wait for the link. Further events are dropped.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "whole")]
    pub queue: Option<u64>,
    /// The packet loss rate, from 0 to 0.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<f64>,
    /// The routing cost at both ends, unless round trips are measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<u32>,
}

impl From<[String; 2]> for LinkPlan {
    fn from(ends: [String; 2]) -> LinkPlan {
        LinkPlan { ends, ..LinkPlan::default() }
    }
}

impl LinkPlan {
    /// Whether it overrides no property.
    pub fn is_plain(&self) -> bool {
        *self == LinkPlan::from(self.ends.clone())
    }

    /// Validates its properties.
    ///
    /// # Errors
    /// [`ScenarioError::Value`] with the valid range.
    pub fn check(&self) -> Result<(), ScenarioError> {
        let [from, to] = &self.ends;
        let wrong = |what: &str| Err(ScenarioError::Value { what: format!("link {from} - {to}: {what}") });
        match self {
            LinkPlan { delay_us: Some(MAX_DELAY_US..), .. } => wrong("delay_us must be below 60000000 (one minute)"),
            LinkPlan { bandwidth: Some(0), .. } => wrong("bandwidth must be above 0; omit it for an unlimited link"),
            LinkPlan { loss: Some(loss), .. } if !(0.0..=0.5).contains(loss) => wrong("loss must be between 0 and 0.5"),
            _ => Ok(()),
        }
    }
}

/// The limit on a link's delay in microseconds. Brokers would consider such a link dead long before a reply arrived.
pub(crate) const MAX_DELAY_US: u64 = 60_000_000;

/// A link in any of its notations.
struct Written(LinkPlan);

impl<'de> Deserialize<'de> for Written {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Written, D::Error> {
        deserializer.deserialize_any(Forms).map(Written)
    }
}

struct Forms;

impl<'de> Visitor<'de> for Forms {
    type Value = LinkPlan;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a link: [\"a\", \"b\"], [\"a\", \"b\", delay in microseconds], or { ends = [\"a\", \"b\"], … }")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<LinkPlan, A::Error> {
        let mut end = |place| list.next_element()?.ok_or_else(|| A::Error::invalid_length(place, &self));
        let ends = [end(0)?, end(1)?];
        let delay_us = list.next_element::<f64>()?.map(round_non_negative).transpose()?.flatten();
        match list.next_element::<IgnoredAny>()? {
            None => Ok(LinkPlan { delay_us, ..LinkPlan::from(ends) }),
            Some(_) => Err(A::Error::invalid_length(4, &self)),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<LinkPlan, A::Error> {
        LinkPlan::deserialize(MapAccessDeserializer::new(map))
    }
}

/// Reads links in any notation.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<LinkPlan>, D::Error> {
    let written = Vec::<Written>::deserialize(deserializer)?;
    Ok(written.into_iter().map(|Written(plan)| plan).collect())
}

/// Writes links without their own properties as pairs.
pub(crate) fn serialize<S: Serializer>(links: &[LinkPlan], serializer: S) -> Result<S::Ok, S::Error> {
    let mut list = serializer.serialize_seq(Some(links.len()))?;
    for link in links {
        match link.is_plain() {
            true => list.serialize_element(&link.ends)?,
            false => list.serialize_element(link)?,
        }
    }
    list.end()
}

/// Reads either the defaults for all links or a list of individual links.
pub(crate) fn settings<'de, D: Deserializer<'de>>(deserializer: D) -> Result<crate::LinkSettings, D::Error> {
    struct SettingsOrLinks;
    impl<'de> Visitor<'de> for SettingsOrLinks {
        type Value = crate::LinkSettings;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a table of defaults for all links, or a list of links")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<crate::LinkSettings, A::Error> {
            let each = deserialize(SeqAccessDeserializer::new(list))?;
            Ok(crate::LinkSettings { each, ..crate::LinkSettings::default() })
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<crate::LinkSettings, A::Error> {
            crate::LinkSettings::deserialize(serde::de::value::MapAccessDeserializer::new(map))
        }
    }
    deserializer.deserialize_any(SettingsOrLinks)
}

#[cfg(test)]
mod tests {
    use crate::Scenario;

    fn links(text: &str) -> Result<String, String> {
        let text = format!("topology = {{ brokers = 3, links = [{text}] }}\nstep = []");
        let scenario = Scenario::parse(&text).map_err(|error| error.to_string())?;
        let written = scenario.to_toml();
        assert_eq!(Scenario::parse(&written).expect("what was written"), scenario, "{written}");
        Ok(format!(
            "{:?}",
            scenario.topology.links.iter().map(|link| (link.delay_us, link.bandwidth)).collect::<Vec<_>>()
        ))
    }

    #[test]
    fn the_step_slow_takes_a_rate_as_a_link_does() {
        for (written, expected) in [
            (r#""1 Mbit/s""#, Some(125_000)),
            ("125000", Some(125_000)),
            ("18446744073709551615", Some(u64::MAX)),
            ("null", None),
        ] {
            let step = serde_json::from_str(&format!(r#"{{"do":"slow","link":["a","b"],"bandwidth":{written}}}"#));
            assert!(matches!(step, Ok(crate::Step::Slow { bandwidth, .. }) if bandwidth == expected), "{step:?}");
        }
    }

    #[test]
    fn a_link_has_three_forms_and_no_fourth() {
        assert_eq!(links(r#"["a", "b"], ["a", "c", 4100]"#).as_deref(), Ok("[(None, None), (Some(4100), None)]"));
        let table = r#"{ ends = ["a", "b"], delay_us = 4.1e3, bandwidth = 1e8 }"#;
        assert_eq!(links(table).as_deref(), Ok("[(Some(4100), Some(100000000))]"));
        let text = r#"{ ends = ["a", "b"], bandwidth = "10 Gbit/s" }"#;
        assert_eq!(links(text).as_deref(), Ok("[(None, Some(1250000000))]"));
        for wrong in
            [r#"["a"]"#, r#"["a", "b", 1, 2]"#, r#"["a", "b", "c"]"#, "3", r#"{ ends = ["a", "b"], delay = 3 }"#]
        {
            let error = links(wrong).expect_err(wrong);
            assert!(error.contains("line 1"), "{wrong}: {error}");
        }
    }
}
