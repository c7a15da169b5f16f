//! Prints the demo's result tables and verdict.

use super::expected::{Expected, LinkTraffic};
use super::replay::ReplayResult;
use super::scenario::{AIRPORTS, BROKERS, LINKS, SUBSCRIPTIONS};
use crate::failure::Failure;
use crate::output::Output;
use crate::table::{Table, count};

/// The result of a run.
pub(super) struct Outcome {
    pub(super) replayed: ReplayResult,
    /// Events that the brokers have sent over each link in each direction.
    pub(super) traffic: LinkTraffic,
}

/// Prints the report. Fails if any count differs from the expected one.
pub(super) fn print(outcome: &Outcome, expected: &Expected) -> Result<(), Failure> {
    let mut output = Output::new();
    let seconds = outcome.replayed.elapsed.as_secs_f64();
    let advice = if cfg!(debug_assertions) { " in an unoptimised build; measure with --release" } else { "" };
    output.line(format_args!(
        "{} events published at {} airports in {seconds:.2} s ({} events/s{advice})\n",
        count(outcome.replayed.published),
        AIRPORTS.len(),
        count((outcome.replayed.published as f64 / seconds) as u64)
    ))?;
    let mut wrong = subscriptions(outcome, expected, &mut output)?;
    wrong += links(outcome, expected, &mut output)?;
    if outcome.replayed.incomplete > 0 {
        wrong += 1;
        output.line(format_args!(
            "{} events were published before subscriptions were synchronized",
            count(outcome.replayed.incomplete)
        ))?;
    }
    if wrong == 0 {
        output.line(
            "Every subscriber received each matching event exactly once, and no link carried an unneeded event.",
        )?;
    }
    output.flush()?;
    match wrong {
        0 => Ok(()),
        1 => Err(Failure::new("1 check failed")),
        _ => Err(Failure::new(format!("{wrong} checks failed"))),
    }
}

/// Prints the subscription table, and returns the number of wrong rows.
fn subscriptions(outcome: &Outcome, expected: &Expected, output: &mut Output) -> Result<u32, Failure> {
    let mut wrong = 0;
    let mut table = Table::new(&["broker", "filter", "expected", "received", "duplicates", ""]);
    for (index, (broker, filter)) in SUBSCRIPTIONS.into_iter().enumerate() {
        let received = outcome.replayed.received[index];
        let expected = expected.received[index];
        let fine = received.matching == expected && received.duplicates == 0 && received.unwanted == 0;
        wrong += u32::from(!fine);
        table.row([
            BROKERS[broker].to_owned(),
            filter.to_owned(),
            count(expected),
            count(received.matching + received.unwanted),
            count(received.duplicates),
            if fine { "ok" } else { "WRONG" }.to_owned(),
        ]);
    }
    output.line(format_args!("{table}\n"))?;
    Ok(wrong)
}

/// Prints the link table, and returns the number of wrong rows.
fn links(outcome: &Outcome, expected: &Expected, output: &mut Output) -> Result<u32, Failure> {
    let mut wrong = 0;
    let mut total = (0, 0);
    // With flooding, every broker forwards each new event, so each link carries it at least once.
    let flooded = outcome.replayed.published + AIRPORTS.len() as u64;
    let mut table = Table::new(&["link", "events", "unneeded", "with flooding", ""]);
    for (a, b) in LINKS {
        let mut events = 0;
        let mut unneeded = 0;
        let mut fine = true;
        for direction in [(a, b), (b, a)] {
            let sent = outcome.traffic.get(&direction).copied().unwrap_or(0);
            let needed = expected.traffic.get(&direction).copied().unwrap_or(0);
            events += sent;
            unneeded += sent.saturating_sub(needed);
            fine &= sent == needed;
        }
        wrong += u32::from(!fine);
        total = (total.0 + events, total.1 + unneeded);
        let name = format!("{} - {}", BROKERS[a], BROKERS[b]);
        let verdict = if fine { "ok" } else { "WRONG" };
        table.row([name, count(events), count(unneeded), count(flooded), verdict.to_owned()]);
    }
    let flooding = flooded * LINKS.len() as u64;
    table.row(["total".to_owned(), count(total.0), count(total.1), count(flooding), String::new()]);
    let share = 100.0 * total.0 as f64 / flooding as f64;
    output.line(format_args!("{table}\n"))?;
    output.line(format_args!(
        "The links carried {share:.1} % of the traffic of flooding, which sends every event over every link.\n\
         The link counts include one end marker from each airport.\n"
    ))?;
    Ok(wrong)
}
