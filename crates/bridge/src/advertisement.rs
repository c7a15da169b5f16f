//! Declares the events of an import, so that its broker fetches only the filters that can match them.

use crate::failure::Failure;
use crate::route::Route;
use enroute_client::filter::{Conjunction, Constraint, Test};
use enroute_client::{ClientError, Filter, Refusal, ValueRef};
use enroute_types::attribute::{ENROUTE_PREFIX, FAILED, ORIGINAL_PREFIX};

/// Advertises the import's events and its dead letters. The client restores both after a lost connection.
pub(crate) async fn advertise(route: &mut Route<'_>, events: &Filter) -> Result<(), Failure> {
    let (client, letters) = (route.client, dead_letters(&route.subscription(), events));
    let attempt = async || {
        client.connected().await?;
        client.advertise("events", events.clone()).await.map_err(|it| Failure::from(it).at("cannot advertise"))?;
        match client.advertise("dead letters", letters.clone()).await {
            Ok(_) => Ok(None),
            Err(error @ ClientError::Refused(Refusal::NotPermitted(_))) => Ok(Some(error)),
            Err(error) => Err(error.into()),
        }
    };
    if let Some(denial) = route.connect(attempt).await? {
        route.log(format_args!("warning: dead letters cannot be stored: {denial}"));
    }
    Ok(())
}

/// `enroute.failed = NAME` alone would overlap nearly every filter, and undo the saving. This filter also states that a
/// dead letter lacks the advertised attributes.
fn dead_letters(subscription: &str, events: &Filter) -> Filter {
    let names = events.conjunctions().iter().flat_map(Conjunction::constraints).map(Constraint::attribute);
    let lacking = names.filter(|name| !name.starts_with(ENROUTE_PREFIX) && !name.starts_with(ORIGINAL_PREFIX));
    let absent = lacking.map(|name| Constraint::new(name.clone(), Test::Absent));
    let failed = Constraint::new(FAILED, Test::one_of([ValueRef::String(subscription)]));
    Conjunction::new(absent.chain([failed])).expect("no two constraints contradict each other").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_lack_the_advertised_attributes() {
        let events = "city = 'a' AND enroute.via = 'b' OR city = 'c' AND n > 1".parse().unwrap();
        let expected: Filter = "enroute.failed = 'bridge-b' AND city IS NULL AND n IS NULL".parse().unwrap();
        assert_eq!(dead_letters("bridge-b", &events), expected);
    }
}
