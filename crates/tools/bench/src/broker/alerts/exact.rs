//! Publishes the flights at another broker in rounds, with edits between them, and kills the worker and the home.
//!
//! An ordinary durable subscription shows when a round has reached the home, which fixes the position of each edit.

use super::flights::{self, Alert, Matches};
use super::{END, SET, fill, name_of, publish};
use crate::Failure;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::forward::servers::{beside_this_program, broker_directory, data_directory, start_enroute};
use crate::random::Random;
use enroute_client::{Builder, connect};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const ROUNDS: usize = 100;
const EDITS_PER_ROUND: usize = 10;

pub(super) async fn run(count: usize) -> Result<(), Failure> {
    let (directory, port) = (data_directory("alerts")?, free_port()?);
    let source = start_enroute("the source", free_port()?, None, true, &broker_directory(&directory, 0)?)?;
    let start_home = || start_enroute("the home", port, Some(&source.address), true, &broker_directory(&directory, 1)?);
    let mut home = start_home()?;
    let publisher = connect(source.address.parse()?).await?;
    let editor = Builder::new(home.address.parse()?).reconnect(true).connect().await?;
    let month = flights::read()?;
    let mut alerts = flights::draw_alerts(count, &month);
    let set = fill(&editor, alerts.values().map(Alert::filter)).await?;
    let mut arrivals = editor.consumer(END.parse()?).durable("arrivals").await?;
    let outputs = ["first", "second"].map(|name| directory.join(name));
    let mut worker = Some(start_worker(&home, &outputs[0])?);
    let (mut expected, mut random) = (Matches::new(), Random::new(1, 2));
    for (round, part) in month.chunks(month.len().div_ceil(ROUNDS)).enumerate() {
        for _ in 0..EDITS_PER_ROUND {
            let number = random.below(count + count / 2);
            if random.chance(0.5) && alerts.remove(&number).is_some() {
                set.remove(&name_of(number)).await?;
            } else {
                let alert = Alert::draw(&month, &mut random);
                set.put(&name_of(number), alert.filter()).await?;
                alerts.insert(number, alert);
            }
        }
        expected.extend(flights::matches(&alerts, part));
        publish(&publisher, &flights::events(part)?).await?;
        match round {
            20 => worker = None,
            40 | 80 => {
                drop(home);
                home = start_home()?;
            }
            60 => worker = Some(start_worker(&home, &outputs[1])?),
            _ => {}
        }
        arrivals.next().await.ok_or("the editor has ended")??.ack().await?;
    }
    let mut looks = tokio::time::interval(Duration::from_millis(100));
    while set.queue().show().await?.waiting > 0 {
        looks.tick().await;
    }
    let printed = read_matches(&outputs)?;
    flights::compare("Enroute", &printed.iter().cloned().collect(), &expected)?;
    let (edits, matches) = (ROUNDS * EDITS_PER_ROUND, expected.len());
    let (repeated, megabytes) = (printed.len() - matches, worker.map_or(0, |it| it.peak_bytes()) / 1_000_000);
    println!("| alerts | events | edits | matches, all as computed | redelivered | worker's memory |");
    println!("| ---: | ---: | ---: | ---: | ---: | ---: |");
    println!("| {count} | {} | {edits} | {matches} | {repeated} | {megabytes} MB |", month.len());
    Ok(())
}

fn start_worker(home: &Process, output: &Path) -> Result<Process, Failure> {
    let mut command = Command::new(beside_this_program("enroute")?);
    command.args(["sub", "--broker", &home.address, "--durable", SET, "--shared"]);
    Ok(Process::start_client("the worker", &mut command, output)?)
}

fn read_matches(outputs: &[PathBuf]) -> Result<Vec<(i64, String)>, Failure> {
    let mut matches = Vec::new();
    for output in outputs {
        // A killed worker may leave half a line, which it has not acknowledged.
        for line in std::fs::read_to_string(output)?.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let line: Value = serde_json::from_str(line)?;
            let pair = |name: &Value| Some((line["attributes"]["n"].as_i64()?, name.as_str()?.to_owned()));
            matches.extend(line["matched"].as_array().into_iter().flatten().filter_map(pair));
        }
    }
    Ok(matches)
}
