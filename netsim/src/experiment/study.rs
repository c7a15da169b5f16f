//! The runs of `sweep` and `compare`, singly and as means. Only the program `netsim` uses this, and it may change.

use super::compare::Compared;
use super::in_parallel;
use super::sweep::{Values, column_title, measures};
use crate::report::{export, print};
use crate::{Mean, Run, Scenario, ScenarioError, Sweep, Swept, SweptLine};
use serde::{Serialize, Serializer};
use std::path::Path;
use std::{fmt, io};

/// Measurements with their names.
pub(super) type Figures = Vec<(&'static str, f64)>;

/// The parameters that a [`Sweep`] has no field for.
#[derive(Clone, Copy, Debug, Default)]
pub struct StudyOptions {
    /// Replaces the scenario's seed.
    pub first_seed: Option<u64>,
    /// Whether each run is compared with the other routing schemes.
    pub schemes: bool,
}

/// A [`Swept`] with its single runs, and with the other schemes on request.
#[derive(Debug, Serialize)]
pub struct Study {
    #[serde(flatten)]
    pub(super) swept: Swept,
    /// An entry for each combination and scheme.
    series: Vec<Series>,
    /// The first run in full, if schemes are compared.
    #[serde(skip)]
    first: Option<Compared>,
    #[serde(skip)]
    warning: Option<String>,
}

/// The runs of one scheme with one combination of values.
#[derive(Debug, Serialize)]
struct Series {
    set: Values,
    scheme: &'static str,
    means: Vec<Mean>,
    runs: Vec<Sample>,
}

#[derive(Debug, Serialize)]
struct Sample {
    seed: u64,
    #[serde(flatten, serialize_with = "as_map")]
    figures: Figures,
}

fn as_map<S: Serializer>(figures: &Figures, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(figures.iter().copied())
}

/// The result of one run.
struct Outcome {
    seed: u64,
    measures: Figures,
    schemes: Vec<(&'static str, Figures)>,
    violation: Option<String>,
    warning: Option<String>,
    compared: Option<Compared>,
}

impl Outcome {
    fn of(scenario: Scenario, seed: u64, compares: bool) -> Result<Outcome, ScenarioError> {
        let (report, compared) = if compares {
            let (report, compared) = Compared::run(scenario, seed)?;
            (report, Some(compared))
        } else {
            (Run::new(scenario, seed)?.run()?, None)
        };
        // A comparison lets the network converge before the first step.
        let warning = report.warning().filter(|_| !compares);
        let measures = measures(&report).to_vec();
        let titled = || measures.iter().map(|&(what, value)| (column_title(what), value)).collect();
        let schemes = compared.as_ref().map_or_else(|| vec![("enroute", titled())], Compared::figures);
        let violation = report.first_violation().map(|wrong| format!("seed {seed}: {wrong}"));
        Ok(Outcome { seed, measures, schemes, violation, warning, compared })
    }
}

/// The mean of each figure.
fn means<'a>(runs: impl Iterator<Item = &'a Figures> + Clone) -> Vec<Mean> {
    let first = runs.clone().next().into_iter().flatten().enumerate();
    first.map(|(place, (what, _))| Mean::of(what, &Vec::from_iter(runs.clone().map(|run| run[place].1)))).collect()
}

impl Study {
    /// Runs every combination with every seed, on all CPU cores.
    ///
    /// # Errors
    /// If the scenario or a combination is invalid.
    pub fn run(
        sweep: &Sweep,
        path: &Path,
        options: StudyOptions,
        progress: impl Fn(usize, usize) + Sync,
    ) -> Result<Study, ScenarioError> {
        let (scenarios, seeds) = (sweep.scenarios(path)?, sweep.seeds.max(1) as usize);
        let run = |number: usize| {
            let scenario = scenarios[number / seeds].1.clone();
            let seed = options.first_seed.unwrap_or(scenario.seed).wrapping_add((number % seeds) as u64);
            Outcome::of(scenario, seed, options.schemes)
        };
        let outcomes = in_parallel(scenarios.len() * seeds, run, progress);
        let mut outcomes = outcomes.into_iter().collect::<Result<Vec<_>, _>>()?;
        let swept = Swept { name: scenarios[0].1.name.clone(), seeds: seeds as u64, lines: Vec::new() };
        let warning = outcomes.iter().find_map(|outcome| outcome.warning.clone());
        let mut study = Study { swept, warning, series: Vec::new(), first: outcomes[0].compared.take() };
        for ((set, _), outcomes) in scenarios.into_iter().zip(outcomes.chunks(seeds)) {
            for (place, &(scheme, _)) in outcomes[0].schemes.iter().enumerate() {
                let sample = |it: &Outcome| Sample { seed: it.seed, figures: it.schemes[place].1.clone() };
                let runs: Vec<Sample> = outcomes.iter().map(sample).collect();
                let means = means(runs.iter().map(|run| &run.figures));
                study.series.push(Series { set: set.clone(), scheme, means, runs });
            }
            let wrong = outcomes.iter().filter_map(|it| it.violation.clone()).collect();
            study.swept.lines.push(SweptLine { set, means: means(outcomes.iter().map(|it| &it.measures)), wrong });
        }
        Ok(study)
    }

    /// Whether no run had a violation.
    pub fn is_good(&self) -> bool {
        self.swept.is_good()
    }

    /// The first [`Report::warning`](crate::Report::warning) of any run.
    pub fn warning(&self) -> Option<String> {
        self.warning.clone()
    }

    /// The comparison of the first run, if schemes were compared.
    pub fn first_comparison(&self) -> Option<&(impl fmt::Display + Serialize + use<>)> {
        self.first.as_ref()
    }

    /// Writes `runs.csv` and `means.csv` into a directory that exists.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write_csv(&self, folder: &Path) -> io::Result<()> {
        let (mut runs, mut means) = (Vec::new(), Vec::new());
        for series in &self.series {
            let values = series.set.iter().map(|(_, value)| value.trim_matches('"'));
            let key = || values.clone().chain([series.scheme]).map(str::to_owned);
            for Sample { seed, figures } in &series.runs {
                let figures = figures.iter().map(|(_, value)| value.to_string());
                runs.push(key().chain([seed.to_string()]).chain(figures).collect());
            }
            for &Mean { what, mean, within } in &series.means {
                let within = within.map(|within| within.to_string()).unwrap_or_default();
                means.push(key().chain([what.to_owned(), mean.to_string(), within]).collect());
            }
        }
        let fields: String = self.series[0].set.iter().map(|(name, _)| name.replace(',', " ") + ",").collect();
        let figures = Vec::from_iter(self.series[0].means.iter().map(|mean| mean.what)).join(",");
        export::table(folder.join("runs.csv"), &format!("{fields}scheme,seed,{figures}"), runs)?;
        export::table(folder.join("means.csv"), &format!("{fields}scheme,figure,mean,ci95"), means)
    }
}

impl fmt::Display for Study {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = &self.first else { return self.swept.fmt(f) };
        writeln!(f, "{}: means of {} seeds, with 95 % confidence intervals", self.swept.name, self.swept.seeds)?;
        for schemes in self.series.chunks(first.comparison.schemes.len()) {
            let set = Vec::from_iter(schemes[0].set.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
            let head = Vec::from_iter([set.as_str()].into_iter().chain(schemes.iter().map(|it| it.scheme)));
            let cells = |(place, mean): (usize, &Mean)| {
                let means = schemes.iter().map(|it| it.means[place].to_string());
                [mean.what.replace('_', " ")].into_iter().chain(means).collect()
            };
            writeln!(f)?;
            print::table(f, &head, &Vec::from_iter(schemes[0].means.iter().enumerate().map(cells)))?;
        }
        first.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))?;
        self.swept.write_violations(f)
    }
}
