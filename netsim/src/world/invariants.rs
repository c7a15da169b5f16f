//! Lets the brokers check their own invariants, so that the first violation of a failing run is near its cause.

use crate::World;

/// The interval between two checks grows by one input for this many inputs. A check takes time in proportion to the
/// broker's state, so a fixed interval would make a run with a long backlog quadratic.
const INPUTS_PER_STEP: u64 = 2_048;

/// Selects the inputs after which a broker is checked.
#[derive(Default)]
pub(super) struct InvariantChecks {
    inputs: u64,
    next: u64,
}

impl World {
    /// Checks a broker that has just handled an input, if a check is due.
    pub(super) fn check_invariants(&mut self, host: usize) {
        let checks = &mut self.invariant_checks;
        checks.inputs += 1;
        if checks.inputs < checks.next {
            return;
        }
        checks.next = checks.inputs + 1 + checks.inputs / INPUTS_PER_STEP;
        if let Some(Err(violation)) = self.hosts[host].core.as_ref().map(|core| core.check_invariants()) {
            self.complain(format!("{} violates an invariant: {violation}", self.hosts[host].name));
            // The broker may be in a loop, and one of reads takes all memory within a few events.
            self.scheduler.stop();
        }
    }
}
