//! Runs a scenario.

use crate::report::period::Pace;
use crate::report::usage::Usage;
use crate::scenario::Step;
use crate::scenario::setup::network;
use crate::{Moment, Report, Scenario, ScenarioError, Script, World};

/// A scenario that is ready to run.
pub struct Run {
    scenario: Scenario,
    seed: u64,
    pub(crate) world: World,
    script: Script,
    /// A further step, and the number of the step before which it runs. Inserting it would renumber the later steps,
    /// which would change their random draws.
    pub(crate) injected: Option<(usize, Step)>,
}

impl Run {
    /// Builds a scenario's network and validates its steps, without running anything.
    ///
    /// # Errors
    /// If the scenario is invalid.
    pub fn new(scenario: Scenario, seed: u64) -> Result<Run, ScenarioError> {
        let settings = network(&scenario, seed)?;
        let script = Script::over(&scenario, &settings)?;
        let mut world = World::new(settings);
        world.net.transport.keep_alive_ms = scenario.times.keep_alive_ms;
        for step in &scenario.steps {
            if let Step::FailOver { broker, .. } | Step::InterruptSweep { broker, fail_over: true, .. } =
                step.undeferred()
            {
                world.hosts[script.names.broker(broker)?].is_replicated = true;
            }
        }
        script.mesh.iter().for_each(|plan| world.choose_links(plan.clone()));
        if scenario.publish_on_answers {
            world.publish_on_answers();
        }
        Ok(Run { scenario, seed, world, script, injected: None })
    }

    /// The network, for traces and progress.
    pub fn world_mut(&mut self) -> &mut World {
        &mut self.world
    }

    /// Starts the network, connects the initial clients and runs all steps. It ends with a `settle`, unless the network
    /// has converged and had no request since.
    ///
    /// # Errors
    /// Only those that [`Run::new`] has already ruled out. Violations are not errors; the report lists them.
    pub fn run(self) -> Result<Report, ScenarioError> {
        self.run_and_keep().map(|(report, _)| report)
    }

    /// Like [`Run::run`], with the usage of each link.
    ///
    /// # Errors
    /// As [`Run::run`].
    pub fn run_with_usage(mut self) -> Result<Report, ScenarioError> {
        self.world.metrics.usage = Some(Usage::default());
        self.run()
    }

    /// Runs the steps while all brokers are down, for a caller that starts those itself.
    pub(crate) fn configure(self) -> Result<World, ScenarioError> {
        let Run { scenario, mut world, mut script, .. } = self;
        for (number, step) in scenario.steps.into_iter().enumerate() {
            world.play(number, script.expand(number, step)?);
        }
        Ok(world)
    }

    /// Like [`Run::run`], but also returns the final world.
    pub(crate) fn run_and_keep(self) -> Result<(Report, World), ScenarioError> {
        let Run { scenario, seed, mut world, mut script, mut injected } = self;
        match scenario.settled {
            true => world.start_settled(),
            false => world.start_all(),
        }
        world.begin_recording();
        world.play(0, script.begin());
        world.end_warm_start();
        if scenario.settled {
            world.settle_if_recorded();
        }
        let (end, mut moments) = (scenario.steps.len(), Vec::new());
        for (number, step) in scenario.steps.iter().cloned().enumerate() {
            moments.push(Moment { step: number, at_us: world.now().0, what: step.name() });
            if let Some((_, injected)) = injected.take_if(|(place, _)| *place == number) {
                world.play(number, script.expand(number, injected)?);
            }
            let pace = world.begin_step(&step);
            match step {
                Step::Settle { within_ms: None } => world.settle_at(number, None),
                step => world.play(number, script.expand(number, step)?),
            }
            world.end_step(pace);
        }
        if !world.is_judged() {
            moments.push(Moment { step: end, at_us: world.now().0, what: "end".into() });
            world.settle_at(end, None);
        }
        world.end_recovery();
        world.catch_up_wires();
        Ok((Report::of(&mut world, &scenario, seed, moments), world))
    }
}

impl World {
    /// Tells the period of the workload what a step does with its time.
    fn begin_step(&mut self, step: &Step) -> Pace {
        let pace = match step {
            Step::Publish { .. } | Step::Replay { .. } | Step::Traffic(_) | Step::Chaos(_) => Pace::Publishes,
            Step::Wait { .. } => Pace::Waits { during_outage: self.has_outage() },
            _ => Pace::Other,
        };
        if let Some(usage) = &mut self.metrics.usage {
            usage.begin_step(pace, self.metrics.incidents.list.len(), self.now);
        }
        pace
    }

    fn end_step(&mut self, pace: Pace) {
        let incidents = self.metrics.incidents.list.len();
        self.metrics.change_usage(|usage| usage.end_step(pace, incidents, self.now));
    }

    /// Whether a link is cut or stalled, or a broker that has run is down or suspended.
    fn has_outage(&self) -> bool {
        let is_absent =
            |host: usize| self.is_suspended(host) || self.hosts[host].core.is_none() && self.hosts[host].generation > 0;
        self.net.stalled_until > self.now
            || self.net.edges.iter().any(|edge| edge.cut)
            || (0..self.hosts.len()).any(is_absent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheduled_failover_makes_its_broker_replicated() {
        let text = "topology = { shape = 'line', brokers = 2 }
            step = [{ do = 'later', after_ms = 1, step = { do = 'fail-over', broker = 'b01' } }]";
        let run = Run::new(Scenario::parse(text).unwrap(), 1).unwrap();
        assert_eq!(Vec::from_iter(run.world.hosts.iter().map(|host| host.is_replicated)), [false, true]);
    }
}
