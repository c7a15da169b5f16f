//! The option `--site`, which asks a site's gateway, because the site's only credential for clients is its token.

use crate::commands::gateway;
use crate::commands::provision::{CONFIG_FILE, DEVICE_TOKEN_FILE};
use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::input::read_text;
use crate::table::printable;
use clap::Args;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longer than the gateway's own wait for the status. It adds to the wait that a request asks for.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

#[derive(Args)]
pub(super) struct SiteOptions {
    /// Ask the site that runs on this machine from this directory of `enroute fleet add`, with its own token
    #[arg(long, value_name = "DIR")]
    site: Option<PathBuf>,
    /// The HTTP address of that site [default: the one in its settings]
    #[arg(long, value_name = "ADDRESS", requires = "site", value_parser = enroute_gateway::parse_address)]
    http: Option<SocketAddr>,
}

/// The gateway of a site.
pub(super) struct Site<'a> {
    directory: &'a Path,
    address: SocketAddr,
    token: String,
}

/// A gateway's response to a request that has failed.
pub(super) struct Problem {
    /// The gateway's name for the failure, or nothing if the response has none.
    pub(super) kind: String,
    pub(super) detail: String,
}

impl SiteOptions {
    /// Finds the site's gateway. Returns `None` without `--site`.
    pub(super) fn site(&self, broker: &BrokerOption) -> Result<Option<Site<'_>>, Failure> {
        let Some(directory) = &self.site else { return Ok(None) };
        if broker.is_given() {
            return Err(Failure::usage("--site and --broker both select a broker: pass only one"));
        }
        let file = directory.join(DEVICE_TOKEN_FILE);
        let hint = "--site takes a site's directory, such as sites/van-7; for a hub, use --broker and --identity";
        let token = read_text(&file).map_err(|failure| if file.exists() { failure } else { failure.hint(hint) })?;
        let address = self.address(directory)?;
        if !token.trim().bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::new(format!("{} does not contain a token", file.display())));
        }
        Ok(Some(Site { directory, address, token: token.trim().to_owned() }))
    }

    fn address(&self, directory: &Path) -> Result<SocketAddr, Failure> {
        let file = directory.join(CONFIG_FILE);
        let invalid = |error: String| Failure::new(format!("in {}", file.display())).showing(error);
        let settings = gateway::Config::read(&read_text(&file)?).map_err(invalid)?.gateway;
        if settings.certificate.is_some() {
            return Err(Failure::new("the site's gateway uses TLS, which --site does not support")
                .hint(format!("send the request with curl, and the token in {DEVICE_TOKEN_FILE}")));
        }
        let mut address = self.http.or(settings.http).filter(|address| address.port() != 0).ok_or_else(|| {
            Failure::new(format!("{} sets no fixed port for HTTP", file.display()))
                .hint("pass the address that the site printed at its start to --http")
        })?;
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        Ok(address)
    }
}

impl Site<'_> {
    /// Returns the status as JSON.
    pub(super) fn status_json(&self) -> Result<String, Failure> {
        self.ask("GET /status", Duration::ZERO)?.map_err(|Problem { detail, .. }| {
            Failure::new(format!("cannot get the status from {}: {detail}", self.address))
                .hint(format!("check that the broker there runs from {}", self.directory.display()))
        })
    }

    /// Sends a method and a path that make the gateway wait for up to `wait`, and returns the body of a success.
    pub(super) fn ask(&self, request: &str, wait: Duration) -> Result<Result<String, Problem>, Failure> {
        let response = self.exchange(request, wait).context(format!("cannot reach the site at {}", self.address))?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        if head.split(' ').nth(1).is_some_and(|status| status.starts_with('2')) {
            return Ok(Ok(body.trim_end().to_owned()));
        }
        let problem: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
        let detail = problem["detail"].as_str().or(head.lines().next()).unwrap_or("the response is not HTTP");
        let kind = problem["kind"].as_str().unwrap_or_default().to_owned();
        Ok(Err(Problem { kind, detail: printable(detail).to_string() }))
    }

    /// With HTTP/1.0, the response has no chunks, and ends with the connection.
    fn exchange(&self, request: &str, wait: Duration) -> io::Result<String> {
        let Site { address, token, .. } = self;
        let mut stream = TcpStream::connect_timeout(address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT + wait))?;
        let request = format!("{request} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.take(MAX_RESPONSE_BYTES).read_to_string(&mut response)?;
        Ok(response)
    }
}
