use super::*;
use crate::report::Matching;

fn report(name: &str, microseconds: f64, events: usize) -> EngineReport {
    let matching = (events > 0).then(|| Matching { events, microseconds_minimum: microseconds, ..Matching::default() });
    EngineReport { name: name.to_owned(), inserted: 10, matching, ..EngineReport::default() }
}

const ENGINES: &[(&str, &str)] = &[("quick", "red"), ("slow", "green"), ("heavy", "blue")];
const FIGURE: Figure = Figure {
    title: "Time",
    text: "Text.",
    y_label: "microseconds",
    file: "time.svg",
    depends_on_events: true,
    of: EngineReport::microseconds,
};

#[test]
fn a_table_marks_timeouts() {
    let points = [
        Point {
            x_value: 1,
            runs: vec![
                vec![report("quick", 1.0, EVENTS), report("slow", 5.0, EVENTS), report("heavy", 9.0, EVENTS)],
                vec![report("quick", 3.0, EVENTS), report("slow", 7.0, EVENTS - 1), report("heavy", 0.0, 0)],
            ],
        },
        // An engine that timed out is not in the later runs.
        Point { x_value: 2, runs: vec![vec![report("quick", 4.0, EVENTS), report("slow", 8.0, 1)]; 2] },
    ];
    let experiment = Experiment {
        engines: ENGINES,
        x_label: "subscriptions",
        scale: Scale::Linear,
        points: Vec::new(),
        input: |_, _| unreachable!("nothing is measured"),
        runs: 2,
        figures: &[FIGURE],
    };
    let table = Table::new(&FIGURE, ENGINES, &points);
    let section = experiment.section(&FIGURE, &table);
    assert!(
        section.contains("| 1 | 2.00 | 6.00 \\* | timed out |\n| 2 | 4.00 | 8.00 \\* | timed out |\n"),
        "{section}"
    );
    assert!(section.contains("mean of 2 runs") && section.contains("before all 200 events"), "{section}");
    let table = Table::new(&Figure { depends_on_events: false, ..FIGURE }, &ENGINES[..2], &points);
    let section = experiment.section(&FIGURE, &table);
    assert!(section.contains("| 1 | 2.00 | 6.00 |\n") && !section.contains("timed out"), "{section}");
}

#[test]
fn the_papers_parameters() {
    let first = Part::Ppsmtboad1.experiment(false);
    assert_eq!((first.points[0], first.points.last(), first.runs), ((50, 5_000), Some(&(500, 5_000)), 15));
    let second = Part::Ppsmtboad2.experiment(false);
    assert_eq!((second.points[0], second.points.last(), second.runs), ((1_000, 1_000), Some(&(100_000, 100_000)), 15));
    for (experiment, x_value, predicates, names) in [(first, 70, 5..=15, 70), (second, 9, 5..=20, 600)] {
        let input = (experiment.input)(x_value, 1);
        assert_eq!(input.attributes().len(), names);
        let lengths = input.subscriptions().take(500).map(|filter| filter.conjunctions()[0].constraints().len());
        let lengths: std::collections::BTreeSet<usize> = lengths.collect();
        assert!(lengths.iter().copied().eq(predicates), "{lengths:?}");
        assert!(input.events().take(20).all(|event| event.attribute_count() == 25));
    }
}
