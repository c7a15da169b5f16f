//! Gives the same alerts and flights to a filter set and to OpenSearch's percolator.
//!
//! Enroute also stores each event, and its worker acknowledges each message. OpenSearch only answers searches, one per
//! CPU at a time, without scoring. Each system's first run warms it up.

use super::flights::{self, Alert, Matches};
use super::{Cost, fill, name_of, pass_through};
use crate::Failure;
use crate::driver::count;
use crate::forward::network::free_port;
use crate::forward::servers::{data_directory, start_enroute};
use crate::table::rounded;
use enroute_client::connect;
use enroute_client::consumer::Message;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const INDEX: &str = "/enroute-bench-alerts";
const BULK_ALERTS: usize = 5_000;
const MAX_HITS: usize = 10_000;

/// Parameters of the comparison.
#[derive(clap::Args)]
pub struct Options {
    /// The HTTP port of an OpenSearch on 127.0.0.1, whose index `enroute-bench-alerts` is replaced
    #[arg(long)]
    port: u16,
    /// Number of alerts
    #[arg(long, default_value_t = 100_000, value_parser = count(1..))]
    alerts: usize,
    /// Use only this many flights
    #[arg(long, value_parser = count(1..))]
    events: Option<usize>,
    /// The events per search, for each run of OpenSearch
    #[arg(long, value_delimiter = ',', default_value = "100,10,100,1000", value_parser = count(1..))]
    batches: Vec<usize>,
}

pub(super) async fn run(options: &Options) -> Result<(), Failure> {
    let mut month = flights::read()?;
    let alerts = flights::draw_alerts(options.alerts, &month);
    month.truncate(options.events.unwrap_or(usize::MAX));
    let (expected, events) = (flights::matches(&alerts, &month), flights::events(&month)?);
    println!("| system | matches | events/s | CPU µs per event |\n| --- | ---: | ---: | ---: |");
    let report = |system: &str, cost: Cost, found: &Matches| {
        let [rate, cpu] =
            [events.len() as f64 / cost.seconds, cost.cpu_seconds * 1e6 / events.len() as f64].map(rounded);
        println!("| {system} | {} | {rate} | {cpu} |", found.len());
        flights::compare(system, found, &expected)
    };

    let directory = data_directory("alerts")?;
    let broker = start_enroute("Enroute", free_port()?, None, true, &directory)?;
    let set = fill(&connect(broker.address.parse()?).await?, alerts.values().map(Alert::filter)).await?;
    for _ in &options.batches {
        let mut found = Vec::new();
        let collect = |message: &Message| {
            let number = message.event().get("n").and_then(|it| it.as_i64()).unwrap_or(-1);
            found.extend(message.matched().iter().map(|name| (number, name.to_string())));
        };
        let cost = pass_through(&broker, set.consumer(), &events, collect).await?;
        report("Enroute", cost, &found.into_iter().collect())?;
    }

    let (server, cpus) = (OpenSearch(options.port), std::thread::available_parallelism()?.get());
    server.store(&alerts).await?;
    for &batch in &options.batches {
        let (cpu, start) = (server.cpu_seconds().await?, Instant::now());
        let searches = futures::stream::iter(month.chunks(batch)).map(|flights| server.percolate(flights));
        let found = searches.buffer_unordered(cpus).try_concat().await?;
        let cost = Cost { seconds: start.elapsed().as_secs_f64(), cpu_seconds: server.cpu_seconds().await? - cpu };
        report(&format!("OpenSearch, batches of {batch}"), cost, &found)?;
    }
    Ok(())
}

/// A server, by its port.
struct OpenSearch(u16);

impl OpenSearch {
    async fn call(&self, method: &str, path: &str, body: &str) -> Result<Value, Failure> {
        let (mut stream, mut response) =
            (tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, self.0)).await?, String::new());
        let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(serde_json::from_str(body)?),
            _ => Err(format!("OpenSearch has refused {method} {path}: {response:.500}").into()),
        }
    }

    async fn store(&self, alerts: &BTreeMap<usize, Alert>) -> Result<(), Failure> {
        self.call("DELETE", &format!("{INDEX}?ignore_unavailable=true"), "").await?;
        // The percolator selects candidates by keywords much better than by numbers.
        let fields = json!({
            "query": { "type": "percolator" },
            "carrier": { "type": "keyword" },
            "flight": { "type": "keyword" },
            "dep_delay": { "type": "integer" },
        });
        let index = json!({ "mappings": { "dynamic": false, "properties": fields } });
        self.call("PUT", INDEX, &index.to_string()).await?;
        let lines = |(number, alert): (&usize, &Alert)| {
            let tests = json!([
                { "term": { "carrier": alert.carrier } },
                { "term": { "flight": alert.flight } },
                { "range": { "dep_delay": { "gte": alert.delay } } },
            ]);
            let action = json!({ "index": { "_id": name_of(*number) } });
            format!("{action}\n{}\n", json!({ "query": { "bool": { "filter": tests } } }))
        };
        for bulk in alerts.iter().map(lines).collect::<Vec<_>>().chunks(BULK_ALERTS) {
            self.call("POST", &format!("{INDEX}/_bulk?filter_path=errors"), &bulk.concat()).await?;
        }
        for step in ["_refresh", "_forcemerge?max_num_segments=1", "_refresh"] {
            self.call("POST", &format!("{INDEX}/{step}"), "").await?;
        }
        Ok(())
    }

    async fn percolate(&self, flights: &[Value]) -> Result<Matches, Failure> {
        let filter = json!({ "percolate": { "field": "query", "documents": flights } });
        let search = json!({ "size": MAX_HITS, "_source": false, "query": { "constant_score": { "filter": filter } } });
        let answer = self.call("POST", &format!("{INDEX}/_search"), &search.to_string()).await?;
        let mut found = Matches::new();
        for hit in answer["hits"]["hits"].as_array().into_iter().flatten() {
            let pair = |slot: &Value| {
                Some((flights.get(slot.as_u64()? as usize)?["n"].as_i64()?, hit["_id"].as_str()?.into()))
            };
            found.extend(hit["fields"]["_percolator_document_slot"].as_array().into_iter().flatten().filter_map(pair));
        }
        Ok(found)
    }

    async fn cpu_seconds(&self) -> Result<f64, Failure> {
        let statistics = self.call("GET", "/_nodes/stats/process", "").await?;
        let nodes = statistics["nodes"].as_object().into_iter().flat_map(|nodes| nodes.values());
        Ok(nodes.filter_map(|node| node["process"]["cpu"]["total_in_millis"].as_f64()).sum::<f64>() / 1e3)
    }
}
