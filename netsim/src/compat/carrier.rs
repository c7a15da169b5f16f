//! Converts between [`Step`] and [`StepExt`].
//!
//! A step that `Step` has no variant for travels as JSON in a `Step::Lie` with a reserved broker name.

use crate::{Step, StepExt};

/// The broker name that marks a `Step::Lie` as the carrier of another step.
const CARRIER: &str = "\0extension";

impl Step {
    /// The extension step that this step carries, if it carries one.
    pub fn extension(&self) -> Option<StepExt> {
        match self {
            Step::Lie { broker, of } if broker == CARRIER => serde_json::from_str(of).ok(),
            _ => None,
        }
    }

    fn carrying(step: &StepExt) -> Step {
        Step::Lie { broker: CARRIER.to_owned(), of: serde_json::to_string(step).expect("a step is plain data") }
    }
}

/// Implements both conversions, given the variants whose named fields are the same in both types. Serde cannot do
/// this, because a program may build a step with a value that no file can have.
macro_rules! convert {
    ($($variant:ident { $($field:ident),* },)*) => {
        impl From<Step> for StepExt {
            fn from(step: Step) -> StepExt {
                if let Some(carried) = step.extension() {
                    return carried;
                }
                match step {
                    $(Step::$variant { $($field),* } => StepExt::$variant { $($field),* },)*
                    Step::Traffic(stream) => StepExt::Traffic(stream),
                    Step::Chaos(chaos) => StepExt::Chaos(chaos),
                    Step::Later { after_ms, step } => StepExt::Later { after_ms, step: Box::new((*step).into()) },
                }
            }
        }

        impl From<StepExt> for Step {
            fn from(step: StepExt) -> Step {
                match step {
                    $(StepExt::$variant { $($field),* } => Step::$variant { $($field),* },)*
                    StepExt::Traffic(stream) => Step::Traffic(stream),
                    StepExt::Chaos(chaos) => Step::Chaos(chaos),
                    StepExt::Later { after_ms, step } => Step::Later { after_ms, step: Box::new((*step).into()) },
                    other => Step::carrying(&other),
                }
            }
        }
    };
}

convert! {
    Settle { within_ms },
    Wait { ms, us },
    Subscribe { client, name, filter, wait },
    Unsubscribe { client, name },
    UnsubscribeAll {},
    SubscribeDurably { client, name, filter, shared },
    Acknowledge { client, name, but },
    FindDurable { client, name },
    Forget { client, name },
    Join { client, group, filter, by },
    Leave { client, group },
    Advertise { client, name, filter },
    Unadvertise { client, name },
    Disconnect { client },
    Connect { client },
    ConnectAll {},
    StallClient { client, ms, queue },
    Publish { client, event, mode, count, gap_us },
    Request { client, event },
    Replay { file, by, clients, mode, gap_us, limit, skip, time, speed },
    Cut { link },
    Heal { link },
    HealAll {},
    DialAgain { link },
    Slow { link, control_us, events_us, bandwidth },
    Stall { link, ms },
    Flap { link, times, down_ms, up_ms },
    Partition { groups },
    Crash { broker },
    Restart { broker },
    RestartAll {},
    FillDisk { broker, ms },
    FailDisk { broker },
    Lie { broker, of },
    Expect { client, received },
    ExpectInUse { brokers },
    CheckFresh {},
    CheckEmpty {},
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    fn parse(step: &str) -> Scenario {
        Scenario::parse(&format!("topology = {{ brokers = 1 }}\nstep = [{step}]")).unwrap()
    }

    #[test]
    fn an_extension_step_is_written_as_it_was_read() {
        let scenario = parse("{ do = 'set-clock', broker = 'b00', offset_s = -5 }");
        assert_eq!(scenario.steps[0].extension(), Some(StepExt::SetClock { broker: "b00".into(), offset_s: -5 }));
        assert_eq!(scenario.steps[0].name(), "set-clock");
        assert!(scenario.to_toml().contains("do = \"set-clock\""), "{}", scenario.to_toml());
        assert_eq!(Scenario::parse(&scenario.to_toml()).unwrap(), scenario);
    }

    #[test]
    fn a_released_step_keeps_its_variant() {
        let scenario = parse("{ do = 'later', after_ms = 5, step = { do = 'lie', broker = 'a', of = 'b' } }");
        let lie = Step::Lie { broker: "a".into(), of: "b".into() };
        assert_eq!(lie.extension(), None);
        assert_eq!(scenario.steps, [Step::Later { after_ms: 5, step: Box::new(lie) }]);
        assert_eq!(scenario.steps[0].extension(), None);
    }

    #[test]
    fn a_released_later_holds_an_extension_step() {
        let scenario = parse("{ do = 'later', after_ms = 5, step = { do = 'stop', broker = 'a' } }");
        let stop = StepExt::Stop { broker: "a".into() };
        assert_eq!(scenario.steps, [Step::Later { after_ms: 5, step: Box::new(stop.into()) }]);
        assert!(scenario.to_toml().contains("do = \"stop\""), "{}", scenario.to_toml());
    }
}
