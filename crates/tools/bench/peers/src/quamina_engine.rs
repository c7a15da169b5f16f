//! Runs one job of `enroute-bench match --shapes` with quamina. The job and its outcome are JSON on the standard streams.

#[path = "../../src/matching/shapes/job.rs"]
mod job;

use crate::Failure;
use job::{Engine, Job};
use quamina::{Quamina, QuaminaBuilder};

/// The default of 10 MB holds too few patterns.
const ARENA_BYTES: usize = 2 << 30;

impl Engine for Quamina<usize> {
    fn add(&mut self, number: usize, pattern: &str) -> Result<(), Failure> {
        Ok(self.add_pattern(number, pattern)?)
    }

    fn matches_only(&mut self, json: &str, expected: Option<usize>) -> Result<bool, Failure> {
        Ok(self.matches_for_event(json.as_bytes())? == expected.as_slice())
    }
}

pub(crate) fn serve() -> Result<(), Failure> {
    let job: Job = serde_json::from_reader(std::io::stdin().lock())?;
    let mut engine = QuaminaBuilder::<usize>::new().with_arena_byte_budget(ARENA_BYTES).build()?;
    println!("{}", serde_json::to_string(&job.run(&mut engine)?)?);
    Ok(())
}
