//! Measures whether the readers of a table pay for each other. Each user has five rows, and reads only those.
//!
//! The figures are the CPU time of a broker that stores the table. A page is a new query, from its start to its end.

use super::{Options, TIMEOUT, count_until_ready, next_change};
use crate::Failure;
use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::network::free_port;
use crate::forward::process::Process;
use enroute_client::live::{LiveQuery, Query, Source};
use enroute_client::{Client, Event, Mode, connect};
use enroute_testkit::TempDir;
use std::ops::Range;

const ROWS_PER_USER: usize = 5;
const FEW_ROWS: usize = 1_000;
const PAGES: usize = 1_000;
/// The rows that are published beside the readers, and the number between two waits for a receipt.
const NEW_ROWS: usize = 20_000;
const BATCH: usize = 1_000;
const MAX_RATIO: f64 = 3.0;

struct Inbox {
    client: Client,
    broker: Process,
    _directory: TempDir,
}

pub(super) async fn measure(options: &Options, readers: usize) -> Result<(), Failure> {
    let keys = options.keys.max(FEW_ROWS);
    let (small, large) = (page_costs(options, FEW_ROWS).await?, page_costs(options, keys).await?);
    let (alone, beside) = (row_cost(options, 1).await?, row_cost(options, readers).await?);
    println!("| CPU time | few, µs | many, µs | ratio |\n| --- | ---: | ---: | ---: |");
    for (name, few, many) in [
        (format!("a page among {FEW_ROWS} and {keys} rows"), small.later, large.later),
        ("the first page, which builds the index".to_owned(), small.first, large.first),
        (format!("a row beside 1 and {readers} readers"), alone, beside),
    ] {
        println!("| {name} | {few:.1} | {many:.1} | {:.2} |", many / few);
    }
    if large.later > MAX_RATIO * small.later || beside > MAX_RATIO * alone {
        return Err(format!("a page or a row costs more than {MAX_RATIO} times as much among many").into());
    }
    Ok(())
}

struct PageCosts {
    first: f64,
    later: f64,
}

async fn page_costs(options: &Options, rows: usize) -> Result<PageCosts, Failure> {
    let inbox = Inbox::start(options).await?;
    inbox.fill(0..rows).await?;
    let open = async |pages: usize| {
        for page in 0..pages {
            inbox.open(page * (rows / ROWS_PER_USER) / pages).await?.close().await;
        }
        Ok(())
    };
    Ok(PageCosts { first: inbox.micros(open(1)).await?, later: inbox.micros(open(PAGES)).await? / PAGES as f64 })
}

async fn row_cost(options: &Options, readers: usize) -> Result<f64, Failure> {
    let (inbox, rows, mut pages) = (Inbox::start(options).await?, readers * ROWS_PER_USER, Vec::new());
    inbox.fill(0..rows).await?;
    for user in 0..readers {
        pages.push(inbox.open(user).await?);
    }
    Ok(inbox.micros(inbox.fill(rows..rows + NEW_ROWS)).await? / NEW_ROWS as f64)
}

impl Inbox {
    async fn start(options: &Options) -> Result<Inbox, Failure> {
        let directory = TempDir::new_in(std::env::temp_dir(), "readers")?;
        let table = "[[table]]\nname = 'inbox'\nscope = 'n >= 0'\nkey = 'n'\nstore = true\nmax_readers = 20000";
        let mut run = BrokerCommand::new(&enroute_program(options.enroute.as_deref())?, free_port()?);
        run.command.args(["--data-dir", &directory.path("data"), "--config", &directory.write("enroute.toml", table)]);
        let broker = run.start("broker")?;
        Ok(Inbox { client: connect(broker.address.parse()?).await?, broker, _directory: directory })
    }

    /// Publishes rows, and waits until the table has the last one.
    async fn fill(&self, rows: Range<usize>) -> Result<(), Failure> {
        let mut last = self.query(&format!("n = {}", rows.end - 1), 0).await?;
        for n in rows {
            let row =
                Event::builder().attribute("n", n as i64).attribute("owner", format!("user{}", n / ROWS_PER_USER));
            let receipt = self.client.publish_as_nowait(Mode::Durable, row.build()?).await?;
            if n % BATCH == 0 {
                receipt.await?;
            }
        }
        next_change(&mut last).await.map(drop)
    }

    async fn open(&self, user: usize) -> Result<LiveQuery, Failure> {
        self.query(&format!("owner = 'user{user}'"), ROWS_PER_USER).await
    }

    async fn query(&self, filter: &str, expected: usize) -> Result<LiveQuery, Failure> {
        let mut live = self.client.live(Source::named("inbox"), Query::new(filter.parse()?).timeout(TIMEOUT)).await?;
        match count_until_ready(&mut live).await? {
            rows if rows == expected => Ok(live),
            rows => Err(format!("{filter} has {rows} rows instead of {expected}").into()),
        }
    }

    /// Returns the broker's CPU time during some work, in microseconds.
    async fn micros(&self, work: impl Future<Output = Result<(), Failure>>) -> Result<f64, Failure> {
        let before = self.broker.cpu_time();
        work.await?;
        Ok(self.broker.cpu_time().saturating_sub(before).as_secs_f64() * 1e6)
    }
}
