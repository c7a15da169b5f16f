//! Reads the gaps that a broker has counted from its status.

use enroute_netsim::fleet::Gaps;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const STATUS_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn read(gateway: SocketAddr, token: Option<&str>) -> io::Result<Gaps> {
    let response = timeout(STATUS_TIMEOUT, get_status(gateway, token)).await??;
    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let status: Value = serde_json::from_str(body).unwrap_or_default();
    let counter = |part: &str, name: &str| {
        let missing = || io::Error::other(format!("a broker's status lacks the counter `{name}`: {response:.300}"));
        status[part]["counters"][name].as_u64().ok_or_else(missing)
    };
    Ok(Gaps { all: counter("broker", "gaps")?, delays: counter("extension", "source_outages")? })
}

async fn get_status(gateway: SocketAddr, token: Option<&str>) -> io::Result<String> {
    let authorization = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    let (mut stream, mut response) = (TcpStream::connect(gateway).await?, String::new());
    // A response of HTTP/1.0 has no chunks, and ends with the connection.
    stream.write_all(format!("GET /status HTTP/1.0\r\nhost: {gateway}\r\n{authorization}\r\n").as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
