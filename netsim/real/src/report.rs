//! The result of a run, in the simulator's report format.

use crate::disk::log_bytes;
use crate::oracle::Oracle;
use crate::run::Run;
use enroute_netsim::{ClientLine, LinkLine, LinkUsage, LogLine, Report, TableLine, Unjudged};
use std::io;

impl Run {
    /// Builds the report. Figures that only the simulator can measure are zero.
    pub(crate) fn report(&self) -> io::Result<Report> {
        let logs = self.log_lines()?;
        let names: Vec<&str> = (0..self.network.brokers()).map(|broker| self.network.name(broker)).collect();
        let traffic = self.network.traffic();
        let [events, control] = traffic.sums();
        let links = self.network.all_links().iter().map(|link| LinkLine {
            ends: link.ends.map(|end| names[end].to_owned()),
            delay_us: link.wire.delay.as_micros() as u64,
            bandwidth: link.wire.bandwidth,
            tally: traffic.tally(link.ends),
            usage: Some(LinkUsage::measured(link.wire_bytes())),
            ..LinkLine::default()
        });
        let tables = self.statuses.iter().map(|(&broker, status)| TableLine {
            broker: names[broker].to_owned(),
            subscriptions: status.broker.subscriptions,
            forest_nodes: status.broker.forest_nodes,
            forest_roots: status.broker.forest_roots,
            interest: status.broker.brokers.iter().map(|broker| broker.interest).sum(),
            announced: status.broker.brokers.iter().map(|broker| broker.announced).sum(),
            ..TableLine::default()
        });
        let (links, tables) = (links.collect(), tables.collect());
        let has_disconnects = self.clients.iter().any(|it| it.session.is_none() || it.sessions > 1);
        let report = self.oracle.with(|oracle| Report {
            real: true,
            name: self.scenario.name.clone(),
            seed: self.seed,
            brokers: names.len(),
            virtual_time_us: self.started.elapsed().as_micros() as u64,
            publications: oracle.publications(),
            refused: oracle.refused,
            unanswered: oracle.unanswered,
            partial: oracle.partial,
            total: oracle.history.total(),
            unjudged: oracle.unjudged(),
            delays: oracle.latency.delays(),
            delay_counts: oracle.latency.counts().clone(),
            steps: self.moments.clone(),
            clients: self.client_lines(&names, oracle),
            links,
            logs,
            events,
            control: [("all kinds", control)].into(),
            tables,
            settles: self.settles.clone(),
            complaints: oracle.history.complaints().to_vec(),
            early_losses: oracle.early_losses,
            uncounted: match has_disconnects {
                true => Unjudged::of_disconnects(oracle.skipped, oracle.while_disconnected),
                false => Unjudged::default(),
            }
            .with_waiting(oracle.durable.waiting(&oracle.parts)),
            ..Report::default()
        });
        Ok(Report { overloaded: report.find_overloads(), ..report })
    }

    /// The size of each broker's log.
    pub(crate) fn log_sizes(&self) -> io::Result<Vec<u64>> {
        (0..self.network.brokers()).map(|broker| log_bytes(&self.network.plan(broker).data_dir())).collect()
    }

    /// The growth of each log, less what retention has deleted.
    fn log_lines(&self) -> io::Result<Vec<LogLine>> {
        let Some(marks) = &self.log_marks else { return Ok(Vec::new()) };
        let lines = self.log_sizes()?.into_iter().zip(marks).enumerate().map(|(broker, (size, mark))| LogLine {
            broker: self.network.name(broker).to_owned(),
            leaf: self.oracle.with(|oracle| oracle.leaves.contains(&broker)),
            growth_bytes: size.saturating_sub(*mark),
            ..LogLine::default()
        });
        Ok(lines.collect())
    }

    fn client_lines(&self, names: &[&str], oracle: &Oracle) -> Vec<ClientLine> {
        let figures = oracle.history.verdicts().iter().zip(&oracle.client_latencies);
        let lines = self.clients.iter().zip(figures).map(|(person, (&verdict, latency))| {
            let clients = self.statuses.get(&person.home).map(|status| status.clients.as_slice()).unwrap_or_default();
            let peer_id = person.session.as_ref().map(|session| &session.peer_id);
            let dropped = clients.iter().find(|client| Some(&client.peer_id) == peer_id).map_or(0, |it| it.dropped);
            let (client, broker) = (person.name.clone(), names[person.home].to_owned());
            ClientLine { client, broker, dropped, verdict, delays: latency.delays() }
        });
        lines.collect()
    }
}
