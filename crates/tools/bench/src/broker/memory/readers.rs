//! Readers that are all behind at once, as after a restart. Each has a backlog of its own, so they share no event.

use super::server::{Addresses, Server};
use crate::Failure;
use enroute_client::{Client, Mode, connect};
use enroute_filter::{Event, ValueRef};
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

/// The tenants of each kind of reader.
const PAGES: Range<usize> = 0..1_000;
const HTTP_CONSUMERS: Range<usize> = 1_000..1_200;
const SUBSCRIPTIONS: Range<usize> = 1_200..1_700;
/// The number of events that a consumer fetches and acknowledges at a time, and that a tenant publishes in a row.
const BATCH: usize = 100;
/// The padding that gives an event 1 kB.
const NOTE_BYTES: usize = 960;
/// The time after which an event counts as lost.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Creates the durable subscriptions, and stores this many events for each reader.
pub(super) fn store_backlogs(server: &Server, events: usize) -> Result<(), Failure> {
    Runtime::new()?.block_on(async {
        let client = connect_to(&server.addresses()).await?;
        let create = |tenant| {
            let client = &client;
            async move { Ok::<_, Failure>(client.consumer(filter(tenant).parse()?).durable(&name(tenant)).await?) }
        };
        try_join_all(HTTP_CONSUMERS.chain(SUBSCRIPTIONS).map(create)).await?;
        for first in (0..events).step_by(BATCH) {
            for tenant in PAGES.start..SUBSCRIPTIONS.end {
                for number in first..events.min(first + BATCH) {
                    client.publish_as_nowait(Mode::Durable, event(tenant, number)?).await?;
                }
            }
        }
        client.pending_publications().answered().await;
        client.close().await;
        Ok(())
    })
}

/// Attaches all readers, and then lets them read. It fails unless each gets all its events in order.
pub(super) fn catch_up(addresses: &Addresses, events: usize) -> Result<(), Failure> {
    let http = addresses.http.ok_or("the broker has no HTTP")?;
    let all = async {
        let (pages, consumers, subscriptions) = tokio::try_join!(
            try_join_all(PAGES.map(|tenant| open_page(http, tenant))),
            try_join_all(HTTP_CONSUMERS.map(|tenant| create_consumer(http, tenant))),
            try_join_all(SUBSCRIPTIONS.map(|_| connect_to(addresses))),
        )?;
        tokio::try_join!(
            try_join_all(pages.into_iter().map(|page| read_page(page, events))),
            try_join_all(consumers.into_iter().map(|path| drain_consumer(http, path, events))),
            try_join_all(subscriptions.into_iter().zip(SUBSCRIPTIONS).map(|(it, tenant)| drain(it, tenant, events))),
        )?;
        Ok(())
    };
    Runtime::new()?.block_on(async { tokio::time::timeout(TIMEOUT, all).await })?
}

fn filter(tenant: usize) -> String {
    format!("tenant = {tenant}")
}

fn name(tenant: usize) -> String {
    format!("tenant-{tenant}")
}

fn event(tenant: usize, number: usize) -> Result<Event, Failure> {
    let builder = Event::builder().attribute("tenant", tenant as i64).attribute("number", number as i64);
    Ok(builder.attribute("note", "x".repeat(NOTE_BYTES).as_str()).build()?)
}

fn check_order(event: &Value, expected: usize) -> Result<(), Failure> {
    let number = &event["attributes"]["number"];
    if number == expected { Ok(()) } else { Err(format!("a reader got {number} instead of event {expected}").into()) }
}

async fn connect_to(addresses: &Addresses) -> Result<Client, Failure> {
    Ok(connect(format!("/ip4/{}/tcp/{}", addresses.native.ip(), addresses.native.port()).parse()?).await?)
}

/// Sends a request, and returns the connection at the start of the response's body.
async fn request(http: SocketAddr, line: &str, header: &str, body: &str) -> Result<BufReader<TcpStream>, Failure> {
    let mut stream = BufReader::new(TcpStream::connect(http).await?);
    let head = format!("{line} HTTP/1.0\r\nHost: {http}\r\n{header}\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + body).as_bytes()).await?;
    let mut response = String::new();
    while !response.ends_with("\r\n\r\n") && stream.read_line(&mut response).await? > 0 {}
    if response.split(' ').nth(1).is_some_and(|status| status.starts_with('2')) {
        return Ok(stream);
    }
    stream.read_to_string(&mut response).await?;
    Err(format!("{line} has failed: {response}").into())
}

async fn post(http: SocketAddr, path: &str, body: Value) -> Result<Value, Failure> {
    let mut stream =
        request(http, &format!("POST {path}"), "Content-Type: application/json", &body.to_string()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(serde_json::from_slice(&response)?)
}

async fn open_page(http: SocketAddr, tenant: usize) -> Result<BufReader<TcpStream>, Failure> {
    request(http, &format!("GET /v1/events?since=24h&filter=tenant%3D{tenant}"), "Accept: text/event-stream", "").await
}

async fn read_page(page: BufReader<TcpStream>, events: usize) -> Result<(), Failure> {
    let mut lines = page.lines();
    let mut received = 0;
    while received < events {
        let line = lines.next_line().await?.ok_or("a page's stream has ended")?;
        if let Some(data) = line.strip_prefix("data: ").filter(|data| data.contains(r#""attributes""#)) {
            check_order(&serde_json::from_str(data)?, received)?;
            received += 1;
        }
    }
    Ok(())
}

/// Returns the path of the consumer.
async fn create_consumer(http: SocketAddr, tenant: usize) -> Result<String, Failure> {
    let created = post(http, "/v1/consumers", json!({ "durable": name(tenant), "ack_wait": "1h" })).await?;
    Ok(format!("/v1/consumers/{}", created["id"].as_str().ok_or("a consumer has no id")?))
}

async fn drain_consumer(http: SocketAddr, path: String, events: usize) -> Result<(), Failure> {
    let mut received = 0;
    while received < events {
        let acknowledged = Vec::from_iter(Some(received).filter(|number| *number > 0));
        let call = json!({ "after": received, "ack": acknowledged, "max": BATCH, "wait": "20s" });
        let fetched = post(http, &path, call).await?;
        for event in fetched["events"].as_array().ok_or("a fetch has no events")? {
            check_order(event, received)?;
            received += 1;
        }
    }
    Ok(())
}

async fn drain(client: Client, tenant: usize, events: usize) -> Result<(), Failure> {
    let mut consumer = client.consumer(filter(tenant).parse()?).durable(&name(tenant)).await?;
    for number in 0..events {
        let message = consumer.next().await.ok_or("a connection has ended")??;
        if message.event().get("number") != Some(ValueRef::Int(number as i64)) {
            return Err(format!("the subscription of tenant {tenant} did not receive event {number}").into());
        }
        if (number + 1).is_multiple_of(BATCH) {
            message.ack_cumulative().await?;
        }
    }
    Ok(())
}
