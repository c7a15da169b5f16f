//! `enroute status`: a broker's health, a summary of its state, and the details on request.

mod devices;
mod health;
mod names;
mod replicas;
mod resources;
mod summary;
mod tables;

use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::output::Output;
use crate::runtime::current_thread;
use crate::table::count;
use clap::Args;
pub(crate) use devices::devices_summary;
use enroute_client::{ClientError, StatusReport};
pub(crate) use health::{health, problems};
pub(crate) use names::Names;
pub(crate) use replicas::replicas_table;
pub(crate) use resources::resource_usage;
pub(crate) use tables::{client_address, durable_table, is_hidden};

/// The most rows of each table without `--details`.
const SUMMARY_ROWS: usize = 10;

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    broker: BrokerOption,
    #[cfg(feature = "gateway")]
    #[command(flatten)]
    site: super::site::SiteOptions,
    /// Show the status of this connected site instead, which its hub fetches over the uplink
    #[arg(long, value_name = "SITE", conflicts_with = "devices")]
    #[cfg_attr(feature = "gateway", arg(conflicts_with_all = ["site", "http"]))]
    at: Option<String>,
    /// Also show internal clients, routes, filter statistics, diagnostic counters and every row of each table
    #[arg(long, conflicts_with = "json")]
    details: bool,
    /// Print the complete status as one JSON object
    #[arg(long)]
    json: bool,
    /// Exit with 1 if the broker is degraded
    #[arg(long)]
    check: bool,
    /// List all MQTT clients instead, or those whose id, user or address contains TEXT. With --json, one per line
    #[arg(long, value_name = "TEXT", num_args = 0..=1, default_missing_value = "", conflicts_with_all = ["details", "check"])]
    #[cfg_attr(feature = "gateway", arg(conflicts_with_all = ["site", "http"]))]
    devices: Option<String>,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    #[cfg(feature = "gateway")]
    if let Some(site) = options.site.site(&options.broker)? {
        return print(&site.status_json()?, options);
    }
    current_thread(async {
        let client = options.broker.connect().await?;
        if let Some(search) = &options.devices {
            let listed = devices::list(&client, search, options.json).await;
            client.close().await;
            return listed;
        }
        let json = match &options.at {
            Some(site) => client.site_status_json(site).await.context(format!("cannot get the status of '{site}'"))?,
            None => client.status_json().await.map_err(no_status)?,
        };
        client.close().await;
        print(&json, options)
    })
}

fn print(json: &str, options: &Options) -> Result<(), Failure> {
    let report = StatusReport::from_json(json).map_err(no_status)?;
    let mut output = Output::new();
    // A newer broker may report members that this program does not know.
    let printed = if options.json { output.line(json) } else { output.line(render(&report, options.details)) };
    let printed = printed.and_then(|()| output.flush());
    // This comes first, because a closed pipe counts as success.
    if options.check && !report.health.is_healthy() {
        return Err(Failure::new("the broker is degraded"));
    }
    printed
}

/// The failure of a status request.
pub(crate) fn no_status(error: ClientError) -> Failure {
    Failure::new("cannot get the broker's status").because(&error)
}

/// Returns the sections, separated by empty lines. Tables without rows are omitted.
fn render(report: &StatusReport, details: bool) -> String {
    let names = Names::of(report);
    let mut sections = vec![health(&report.health, &names), summary::summary(report, &names, details)];
    sections.extend(report.replicas.as_ref().map(|set| format!("replicas\n{}", replicas_table(set))));
    let mut devices = devices::devices_table(report.mqtt.as_ref(), &names);
    let omitted = devices.truncate(if details { usize::MAX } else { SUMMARY_ROWS }) as u64;
    match omitted + report.mqtt.as_ref().map_or(0, |mqtt| mqtt.devices_left_out) {
        _ if devices.is_empty() => {}
        0 => sections.push(format!("MQTT clients\n{devices}")),
        more => sections.push(format!("MQTT clients\n{devices}\n  and {} more (--devices shows all)", count(more))),
    }
    for (title, mut table) in tables::all(report, &names, details) {
        let omitted = if details { 0 } else { table.truncate(SUMMARY_ROWS) };
        match omitted {
            _ if table.is_empty() => {}
            0 => sections.push(format!("{title}\n{table}")),
            _ => sections.push(format!("{title}\n{table}\n  and {omitted} more (--details shows all)")),
        }
    }
    sections.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::{ClientStatus, Health, NodeStatus};
    use enroute_types::Problem;

    fn report() -> StatusReport {
        let mut status = NodeStatus { software: "enroute-node 0.2.0 on hub".into(), ..NodeStatus::default() };
        status.broker.id = "00ff".into();
        status.into()
    }

    #[test]
    fn the_summary_omits_counters_that_are_zero() {
        let mut report = report();
        let text = render(&report, false);
        assert!(text.starts_with("hub (00ff) is healthy\n\n") && text.ends_with("\n  dropped        0"), "{text}");
        assert!(!text.contains("published") && text.lines().count() < 12, "{text}");

        (report.status.broker.counters.lost_no_path, report.dropped.clients) = (12, 1_000);
        report.status.broker.counters.resent = 5;
        let text = render(&report, false);
        assert!(text.ends_with("  dropped        1,012\n    slow clients  1,000\n    no route      12"), "{text}");
        assert!(!text.contains("retransmitted") && render(&report, true).contains("retransmitted"), "{text}");
    }

    #[test]
    fn a_dial_warning_is_one_line_of_a_healthy_status() {
        let mut report = report();
        report.dial_warning = Some("cannot dial".into());
        let text = render(&StatusReport::from_json(&serde_json::to_string(&report).unwrap()).unwrap(), false);
        assert!(
            text.starts_with("hub (00ff) is healthy") && text.contains("\n  warning        cannot dial\n"),
            "{text}"
        );
    }

    #[test]
    fn problems_come_first_and_stay_text() {
        let mut report = report();
        report.health = Health::new(vec![Problem::new("two_homes", "'a\n\u{1b}[2J' has two homes", "delete one")]);
        let expected =
            "hub (00ff) is degraded\n  two_homes: 'a\\n\\u{1b}[2J' has two homes\n    remedy: delete one\n\n";
        assert!(render(&report, false).starts_with(expected), "{}", render(&report, false));
    }

    #[test]
    fn the_summary_lists_the_slowest_clients_by_name_and_address() {
        let mut report = report();
        let client = |client| ClientStatus { client, software: format!("app{client}"), ..ClientStatus::default() };
        report.status.clients = (1..=12).map(client).collect();
        report.status.clients[11].waiting = 1;
        report.client_addresses.insert(12, "192.0.2.1:4000".into());
        let text = render(&report, false);
        assert!(text.contains("app12  192.0.2.1:4000") && text.contains("and 2 more") && !text.contains("app11"));
        assert!(render(&report, true).contains("app11"));
    }
}
