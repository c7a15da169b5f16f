//! Records the ages that deliveries state. Tests ask for this, because a wrong wall clock may distort an age.

use crate::World;
use enroute_broker::Time;
use enroute_broker::output::Output;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct StatedAge {
    client: Option<usize>,
    at: Time,
    age: Duration,
}

impl World {
    /// Records the ages of all later deliveries. Only tests use it, and it may change.
    #[doc(hidden)]
    pub fn record_ages(&mut self) {
        self.oracle.ages = Some(Vec::new());
    }

    /// The time and the age of each recorded delivery to a client. Only tests use it, and it may change.
    #[doc(hidden)]
    pub fn ages(&self, client: usize) -> Vec<(Time, Duration)> {
        self.oracle.ages.iter().flatten().filter(|it| it.client == Some(client)).map(|it| (it.at, it.age)).collect()
    }

    pub(crate) fn note_ages(&mut self, outputs: &[Output]) {
        let Some(ages) = &mut self.oracle.ages else { return };
        let stated = |client, age| StatedAge { client: self.clients.of(client), at: self.now, age };
        for output in outputs {
            match output {
                Output::DeliverDurably { client, age, .. } => ages.push(stated(*client, *age)),
                Output::FanOutWithAge { recipients, age, .. } => {
                    ages.extend(recipients.iter().map(|(client, _)| stated(*client, *age)));
                }
                _ => {}
            }
        }
    }
}
