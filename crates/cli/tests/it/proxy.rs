//! Brokers and clients that connect over secure WebSocket, through a real nginx with the recipe of the manual.

use crate::manual::{blocks, page};
use crate::support::{Broker, Running, TempDir, enroute, lines, run, until};
use enroute_testkit::find_fit_program;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

/// The PEM of a server's certificate and key, and of the certificate that a client must trust.
struct Credentials {
    certificate: String,
    key: String,
    ca: String,
}

impl Credentials {
    fn from_private_ca() -> Credentials {
        let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut ca = ca_parameters();
        ca.distinguished_name.push(DnType::CommonName, "A private CA");
        let ca = rcgen::CertifiedIssuer::self_signed(ca, ca_key).unwrap();
        let certificate = CertificateParams::new(["localhost".into()]).unwrap().signed_by(&key, &ca).unwrap();
        Credentials { certificate: certificate.pem(), key: key.serialize_pem(), ca: ca.pem() }
    }

    /// A certificate that is marked as a CA, like those from `openssl req -x509`.
    fn self_signed(expiry_year: i32) -> Credentials {
        let (mut parameters, key) = (ca_parameters(), KeyPair::generate().unwrap());
        parameters.not_after = date_time_ymd(expiry_year, 1, 1);
        let certificate = parameters.self_signed(&key).unwrap().pem();
        Credentials { ca: certificate.clone(), certificate, key: key.serialize_pem() }
    }
}

fn ca_parameters() -> CertificateParams {
    let mut parameters = CertificateParams::new(["localhost".into()]).unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

/// A running nginx.
struct Proxy {
    _nginx: Running,
    port: u16,
    ca_file: String,
}

impl Proxy {
    /// Starts nginx in front of a broker's WebSocket listener. Returns `None` without a fit nginx.
    fn start(scratch: &TempDir, upstream: &Broker, credentials: &Credentials, protocol: &str) -> Option<Proxy> {
        let nginx = find_fit_program(&["nginx"], check_modules)?;
        let ca_file = scratch.write("ca.pem", &format!("\u{feff}{}", credentials.ca.replace('\n', "\r\n")));
        let recipe = blocks(&page("operations/clusters.md"), "nginx")[0]
            .replace("/etc/ssl/hub/chain.pem", &scratch.write("chain.pem", &credentials.certificate))
            .replace("/etc/ssl/hub/key.pem", &scratch.write("key.pem", &credentials.key))
            .replace(":7441;", &format!(":{};", upstream.address.split('/').nth(4).unwrap()));
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
        let (temporary, pid_file) = (temporary.concat(), scratch.path("nginx.pid"));
        // nginx cannot choose a port, and another test may take a free one first.
        for _ in 0..10 {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            let server = recipe.replace("listen 443", &format!("listen 127.0.0.1:{port}"));
            let configuration = format!(
                "daemon off; master_process off; pid {pid_file}; error_log stderr notice; events {{}}
                 http {{ access_log off; ssl_protocols {protocol}; {temporary} {server} }}"
            );
            let _ = std::fs::remove_file(&pid_file);
            let mut command = Command::new(&nginx);
            command.args(["-e", "stderr", "-p", &scratch.path(""), "-c", &scratch.write("nginx.conf", &configuration)]);
            let mut running = Running::of(command).read_all();
            // nginx writes its process id once it listens.
            let outcome = || (Path::new(&pid_file).exists(), running.has_exited());
            if until("nginx starts or fails", outcome, |(has_started, has_exited)| *has_started || *has_exited).0 {
                return Some(Proxy { _nginx: running, port, ca_file });
            }
            let errors = running.end().stderr;
            assert!(errors.contains("in use"), "{errors}");
        }
        panic!("nginx found no free port");
    }

    fn url(&self) -> String {
        format!("wss://localhost:{}/enroute", self.port)
    }
}

fn check_modules(nginx: &Path) -> Result<(), String> {
    let output = Command::new(nginx).arg("-V").output().map_err(|error| error.to_string())?;
    let options = String::from_utf8_lossy(&output.stderr);
    let is_fit = options.contains("--with-http_ssl_module")
        && !["proxy", "fastcgi", "uwsgi", "scgi"].iter().any(|it| options.contains(&format!("--without-http_{it}_")));
    if is_fit { Ok(()) } else { Err("it lacks the module for TLS, or a default module for HTTP".to_owned()) }
}

fn websocket_broker(more: &[&str]) -> Broker {
    Broker::start_at("ws://127.0.0.1:0", &[&["--open-network"], more].concat())
}

#[test]
fn a_core_broker_a_leaf_and_clients_connect_through_nginx() {
    let scratch = TempDir::new("proxy");
    let hub = websocket_broker(&["--data-dir", &scratch.path("hub")]);
    let Some(proxy) = Proxy::start(&scratch, &hub, &Credentials::from_private_ca(), "TLSv1.3") else { return };
    let (url, ca_file) = (proxy.url(), proxy.ca_file.as_str());
    let pinned = format!("{url}/p2p/{}", hub.address.rsplit('/').next().unwrap());
    let core = Broker::start(&["--peer", &pinned, "--no-mesh", "--ca-file", ca_file]);
    let settings = scratch.write("leaf.toml", &format!("leaf = ['{url}']\nca_file = 'ca.pem'"));
    let leaf = Broker::start(&["--config", &settings, "--data-dir", &scratch.path("leaf")]);
    for broker in [&core, &leaf] {
        until("a link", || broker.status(), |status| status["peers"][0]["linked"] == true);
    }

    let large = format!("{{\"n\":200,\"text\":\"{}\"}}\n", "x".repeat(60_000)).repeat(10);
    let events = lines(0..200) + &large;
    leaf.run(&["pub", "--durable"], &events).succeeds();
    let replay = ["sub", "--since", "start", "--count", "210", "n >= 0"];
    let via_proxy = ["--broker", &url, "--ca-file", ca_file];
    assert!(run(&[&replay[..], &via_proxy].concat(), "").succeeds().stdout == events);
    assert!(core.run(&replay, "").succeeds().stdout == events);

    let subscriber = leaf.subscriber(&["--count", "1", "n = 999"]);
    run(&[&["pub"][..], &via_proxy].concat(), lines([999])).succeeds();
    assert_eq!(subscriber.end().succeeds().stdout, lines([999]));
}

#[test]
fn a_consumer_follows_an_announced_url_to_the_home() {
    let (scratch, credentials) = (TempDir::new("proxy-home"), Credentials::from_private_ca());
    let data_dir = scratch.path("home");
    let home = websocket_broker(&["--data-dir", &data_dir]);
    let Some(proxy) = Proxy::start(&scratch, &home, &credentials, "TLSv1.3") else { return };
    let listen = home.plain_address().to_owned();
    home.run(&["durable", "create", "orders", "n >= 0"], "").succeeds();
    home.run(&["pub", "--durable"], lines([1])).succeeds();
    home.running.kill();

    // The first announced address stands for a port that the consumer's firewall blocks.
    let blocked = TcpListener::bind("127.0.0.1:0").unwrap();
    let (direct, url) = (blocked.local_addr().unwrap().to_string(), proxy.url());
    let other = websocket_broker(&["--no-mesh"]);
    let options = ["--data-dir", &data_dir, "--peer", &other.address, "--announce", &direct, "--announce", &url];
    let _home = Broker::start_at(&listen, &[&options[..], &["--open-network"]].concat());
    let listed = || other.run(&["durable", "list", "--ca-file", &proxy.ca_file], "").stdout;
    until("the subscription is found", listed, |list| list.contains("orders"));
    let consumed = other.run(&["sub", "--durable", "orders", "--count", "1", "--ca-file", &proxy.ca_file], "");
    assert_eq!(consumed.succeeds().stdout, lines([1]));
    blocked.set_nonblocking(true).unwrap();
    assert!(blocked.accept().is_err(), "the blocked port was dialled");
}

#[test]
fn certificates_are_verified() {
    let (scratch, hub) = (TempDir::new("proxy-trust"), websocket_broker(&[]));
    let stranger = scratch.write("stranger.pem", &Credentials::self_signed(2999).ca);
    let publish = |url: &str, ca_file: &str| run(&["pub", "--broker", url, "--ca-file", ca_file], "{}");
    for credentials in [Credentials::from_private_ca(), Credentials::self_signed(2999)] {
        let Some(proxy) = Proxy::start(&scratch, &hub, &credentials, "TLSv1.2") else { return };
        let url = proxy.url();
        publish(&url, &proxy.ca_file).succeeds();
        publish(&url, &stranger).fails("invalid peer certificate");
        publish(&url.replace("localhost", "127.0.0.1"), &proxy.ca_file).fails("subject alternative name");
        run(&["pub", "--broker", &url], "{}").fails("--ca-file");
    }
    let credentials = Credentials::from_private_ca();
    let Some(proxy) = Proxy::start(&scratch, &hub, &credentials, "TLSv1.3") else { return };
    let mut with_system_ca = enroute(&["pub", "--broker", &proxy.url()]);
    with_system_ca.env("SSL_CERT_FILE", scratch.write("system.pem", &credentials.ca));
    Running::of(with_system_ca).read_all().end().succeeds();
    drop(proxy);
    let Some(proxy) = Proxy::start(&scratch, &hub, &Credentials::self_signed(2001), "TLSv1.3") else { return };
    publish(&proxy.url(), &proxy.ca_file).fails("expired");
}

#[test]
fn mistakes_get_a_hint() {
    let scratch = TempDir::new("proxy-mistakes");
    run(&["run", "--listen", "wss://127.0.0.1:0"], "").fails("reverse proxy");
    for (file, reason) in
        [(scratch.path("absent"), "absent"), (scratch.write("text", "0 text"), "no valid certificate")]
    {
        run(&["run", "--listen", "127.0.0.1:0", "--ca-file", &file], "").fails(reason);
        run(&["config", "check", &scratch.write("broker.toml", &format!("ca_file = '{file}'"))], "").fails(reason);
    }
    run(&["run", "--listen", "ws://127.0.0.1:0"], "").fails("who may connect");

    let hub = websocket_broker(&[]);
    let Some(proxy) = Proxy::start(&scratch, &hub, &Credentials::from_private_ca(), "TLSv1.3") else { return };
    let status = |url: &str| run(&["status", "--broker", url, "--ca-file", &proxy.ca_file], "");
    status(&format!("{}/wrong", proxy.url())).fails("404").fails("check the path");
    status(&format!("{}/p2p/12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo", proxy.url()))
        .fails("another broker");
}
