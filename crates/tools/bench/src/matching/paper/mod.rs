//! Repeats the papers' experiments, and writes tables and plots with a description of the machine.
//!
//! - PPSMTBOAD: matching time by the number of attributes, and by the number of subscriptions.
//! - Enindex: memory, construction, update and matching by the number of subscriptions.
//!
//! Each part writes its own files, so it can be repeated separately. Its time is bounded: a slow engine gets fewer
//! events, and an engine whose build times out is omitted from later points. The table marks both cases.

mod enindex;
mod plot;
mod ppsmtboad;

use crate::machine::Circumstances;
use crate::measure::{Plan, measure};
use crate::report::{EngineReport, format_number};
use crate::workload::Input;
use plot::{Plot, Scale, Series};
use std::fmt::Write;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

/// Number of events for an engine that stays within the time limit.
const EVENTS: usize = 200;
/// Time limit per engine and run for matching, and again for removing.
const MATCH_TIME_LIMIT: Duration = Duration::from_secs(2);
/// Time limit per engine and run for inserting all subscriptions.
const BUILD_TIME_LIMIT: Duration = Duration::from_secs(60);

/// An experiment with its own page and plots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// PPSMTBOAD's first experiment: matching by the number of attributes
    Ppsmtboad1,
    /// PPSMTBOAD's second experiment: matching by the number of subscriptions
    Ppsmtboad2,
    /// The Enindex paper's experiments: memory, construction, update and matching
    Enindex,
}

impl Part {
    /// All experiments.
    pub const ALL: [Part; 3] = [Part::Ppsmtboad1, Part::Ppsmtboad2, Part::Enindex];

    fn title(self) -> &'static str {
        match self {
            Part::Ppsmtboad1 => "PPSMTBOAD, experiment 1",
            Part::Ppsmtboad2 => "PPSMTBOAD, experiment 2",
            Part::Enindex => "Enindex: memory, construction, update and matching",
        }
    }

    fn file(self) -> &'static str {
        match self {
            Part::Ppsmtboad1 => "ppsmtboad-1.md",
            Part::Ppsmtboad2 => "ppsmtboad-2.md",
            Part::Enindex => "enindex.md",
        }
    }

    fn experiment(self, quick: bool) -> Experiment {
        match self {
            Part::Ppsmtboad1 => ppsmtboad::by_attributes(quick),
            Part::Ppsmtboad2 => ppsmtboad::by_subscriptions(quick),
            Part::Enindex => enindex::by_subscriptions(quick),
        }
    }
}

/// Runs an experiment, and writes a page of tables and one plot per table into `output`.
///
/// Returns the failed correctness checks, which invalidate the figures.
///
/// # Errors
/// If a file cannot be written.
pub fn run(part: Part, output: &Path, quick: bool) -> io::Result<Vec<String>> {
    std::fs::create_dir_all(output)?;
    let circumstances = Circumstances::now();
    let mut differences = Vec::new();
    let experiment = part.experiment(quick);
    let points = experiment.measure(&mut differences);
    let mut page = heading(part.title(), &circumstances, quick);
    for figure in experiment.figures {
        let table = Table::new(figure, experiment.engines, &points);
        page += &experiment.section(figure, &table);
        std::fs::write(output.join(figure.file), experiment.plot(figure, &table).to_svg())?;
    }
    std::fs::write(output.join(part.file()), page)?;
    Ok(differences)
}

/// The variable and the metrics of an experiment.
struct Experiment {
    /// Engine names with their line colours, from the colour-blind-safe palette of Okabe and Ito.
    engines: &'static [(&'static str, &'static str)],
    /// Label of the x axis.
    x_label: &'static str,
    scale: Scale,
    /// The x value and the number of subscriptions for each point.
    points: Vec<(usize, usize)>,
    /// Creates the input for an x value and a seed.
    input: fn(usize, u64) -> Input,
    /// Number of runs per point, each with its own seed. A point is their mean.
    runs: u64,
    figures: &'static [Figure],
}

/// One metric, plotted for each engine over the points of an experiment.
#[derive(Clone, Copy)]
struct Figure {
    title: &'static str,
    /// The text below the title, with the parameters and our choices where the paper gives none.
    text: &'static str,
    /// Label of the y axis, including the unit.
    y_label: &'static str,
    /// File name of the plot.
    file: &'static str,
    /// Whether the metric depends on the number of matched events.
    depends_on_events: bool,
    /// Extracts the metric, or `None` if the engine timed out.
    of: fn(&EngineReport) -> Option<f64>,
}

/// The results of all runs at one x value.
struct Point {
    x_value: usize,
    runs: Vec<Vec<EngineReport>>,
}

/// A figure's data: for each point, its x value and one cell per engine.
struct Table {
    rows: Vec<(usize, Vec<Option<Cell>>)>,
}

/// One value in a table.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Cell {
    mean: f64,
    /// Whether any run reached the time limit before matching all events.
    has_fewer_events: bool,
}

impl Experiment {
    fn engine_names(&self) -> Vec<&'static str> {
        self.engines.iter().map(|(name, _)| *name).collect()
    }

    fn measure(&self, differences: &mut Vec<String>) -> Vec<Point> {
        let mut points = Vec::new();
        let mut engines = self.engine_names();
        for (x_value, subscriptions) in &self.points {
            let mut point = Point { x_value: *x_value, runs: Vec::new() };
            let start = Instant::now();
            for seed in 1..=self.runs {
                let plan = Plan {
                    engines: engines.clone(),
                    subscriptions: *subscriptions,
                    events: EVENTS,
                    checked: 4,
                    rounds: 3,
                    time: MATCH_TIME_LIMIT,
                    build_time: BUILD_TIME_LIMIT,
                    slowest: false,
                    seed,
                };
                let report = measure(&(self.input)(*x_value, seed), &plan);
                for engine in &report.engines {
                    let wrong = engine.differences.iter();
                    differences
                        .extend(wrong.map(|text| format!("{}, {x_value} {}: {text}", engine.name, self.x_label)));
                }
                engines.retain(|name| report.engine(name).is_some_and(|engine| engine.matching.is_some()));
                point.runs.push(report.engines);
            }
            eprintln!("{x_value} {}: {} s", self.x_label, start.elapsed().as_secs());
            points.push(point);
        }
        points
    }

    fn section(&self, figure: &Figure, table: &Table) -> String {
        let mut text = format!("\n## {}\n\n{}\n", figure.title, figure.text);
        let runs = if self.runs == 1 { "one run".to_owned() } else { format!("the mean of {} runs", self.runs) };
        text += &format!("Each number is {runs}.\n\n![{}]({})\n\n", figure.title, figure.file);
        text += &format!("| {}: {} | {} |\n", self.x_label, figure.y_label, self.engine_names().join(" | "));
        text += &format!("| ---: |{}\n", " ---: |".repeat(self.engines.len()));
        for (x_value, cells) in &table.rows {
            let cells: Vec<String> = cells.iter().map(|cell| cell.map_or("timed out".to_owned(), Cell::text)).collect();
            writeln!(text, "| {x_value} | {} |", cells.join(" | ")).expect("strings take all");
        }
        let has = |test: fn(&Option<Cell>) -> bool| table.rows.iter().flat_map(|(_, cells)| cells).any(test);
        if has(|cell| cell.is_some_and(|cell| cell.has_fewer_events)) {
            text += &format!(
                "\n\\*: stopped at the time limit of {} s, before all {EVENTS} events were matched.\n",
                MATCH_TIME_LIMIT.as_secs_f64()
            );
        }
        if has(Option::is_none) {
            let most = BUILD_TIME_LIMIT.as_secs();
            text += &format!("\ntimed out: building this index or a smaller one took more than {most} s.\n");
        }
        text
    }

    fn plot(&self, figure: &Figure, table: &Table) -> Plot {
        let series = self.engines.iter().enumerate().map(|(engine, (name, colour))| {
            let point = |(x_value, cells): &(usize, Vec<Option<Cell>>)| Some((*x_value as f64, cells[engine]?.mean));
            Series { name: (*name).to_owned(), colour, points: table.rows.iter().filter_map(point).collect() }
        });
        Plot {
            title: figure.title.to_owned(),
            x_label: self.x_label.to_owned(),
            y_label: figure.y_label.to_owned(),
            x_scale: self.scale,
            series: series.collect(),
        }
    }
}

impl Table {
    /// Averages the runs. An engine that timed out or was omitted in any run gets no value.
    fn new(figure: &Figure, engines: &[(&str, &str)], points: &[Point]) -> Table {
        let cell = |runs: &[Vec<EngineReport>], name: &str| {
            let reports: Vec<&EngineReport> = runs.iter().flatten().filter(|engine| engine.name == name).collect();
            let numbers: Option<Vec<f64>> = reports.iter().map(|engine| (figure.of)(engine)).collect();
            let numbers = numbers.filter(|numbers| numbers.len() == runs.len())?;
            let events = |engine: &&EngineReport| engine.matching.as_ref().map_or(0, |matching| matching.events);
            let has_fewer_events = figure.depends_on_events && reports.iter().any(|engine| events(engine) < EVENTS);
            Some(Cell { mean: numbers.iter().sum::<f64>() / numbers.len() as f64, has_fewer_events })
        };
        let row = |point: &Point| (point.x_value, engines.iter().map(|(name, _)| cell(&point.runs, name)).collect());
        Table { rows: points.iter().map(row).collect() }
    }
}

impl Cell {
    fn text(self) -> String {
        if self.has_fewer_events { format!("{} \\*", format_number(self.mean)) } else { format_number(self.mean) }
    }
}

fn heading(title: &str, circumstances: &Circumstances, quick: bool) -> String {
    let Circumstances { processor, threads, system, command, date } = circumstances;
    let warning = if quick { "\n**Quick run: the inputs are smaller than described.**\n" } else { "" };
    format!(
        "# {title}\n\nThis page repeats an experiment from a paper, to compare matching algorithms with Enroute's engine.\n\n\
         - Machine: {processor}, {system}, threads: {threads}\n- Command: `{command}`\n- Date: {date}\n{warning}"
    )
}

#[cfg(test)]
mod tests;
