use super::*;
use crate::coalescing::BUFFER_SIZE;
use crate::test_socket::{Socket, pattern};
use futures::future::{join, poll_fn};
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::tls as theirs;
use rustls::{CipherSuite, CipherSuiteCommon, Tls13CipherSuite};
use std::pin::Pin;
use std::task::Poll;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

type Pipe = Compat<tokio::io::DuplexStream>;
type Opened = Result<(PeerId, Stream<Pipe>), TlsError>;

fn pipe() -> (Pipe, Pipe) {
    let (near, far) = tokio::io::duplex(100_000);
    (near.compat(), far.compat())
}

fn keypair() -> Keypair {
    Keypair::generate_ed25519()
}

fn config() -> Config {
    Config::new(&keypair(), true).unwrap()
}

/// Runs a handshake and returns the results of the client and the server.
async fn open(client: Config, server: Config) -> (Opened, Opened) {
    let (near, far) = pipe();
    join(client.upgrade_outbound(near, NAME), server.upgrade_inbound(far, NAME)).await
}

async fn opened(client: Config, server: Config) -> (Stream<Pipe>, Stream<Pipe>) {
    let (client, server) = open(client, server).await;
    (client.unwrap().1, server.unwrap().1)
}

/// Sends data in both directions with varying write sizes, read sizes and flushes, and checks that it arrives intact.
async fn exchange<A: AsyncRead + AsyncWrite + Unpin, B: AsyncRead + AsyncWrite + Unpin>(near: A, far: B) {
    async fn write(mut to: impl AsyncWrite + Unpin, mut bytes: &[u8]) {
        for size in [1, 12, 64_499, 16_384, 16_383, 40, 5_000, 200_000].into_iter().cycle() {
            let (piece, rest) = bytes.split_at(size.min(bytes.len()));
            to.write_all(piece).await.unwrap();
            if size != 12 {
                to.flush().await.unwrap();
            }
            bytes = rest;
            if rest.is_empty() {
                return to.flush().await.unwrap();
            }
        }
    }
    async fn read(mut from: impl AsyncRead + Unpin, sent: &[u8]) {
        let mut all = Vec::new();
        for size in [12, 64_499, 1, 300, 100_000].into_iter().cycle() {
            let mut bytes = vec![0; size.min(sent.len() - all.len())];
            from.read_exact(&mut bytes).await.unwrap();
            all.extend(bytes);
            if all.len() == sent.len() {
                assert!(all == sent);
                return;
            }
        }
    }
    let sent = pattern(1_000_003);
    let ((from_near, to_far), (from_far, to_near)) = (near.split(), far.split());
    join(join(write(to_far, &sent), read(from_far, &sent)), join(write(to_near, &sent), read(from_near, &sent))).await;
}

#[tokio::test]
async fn peers_are_authenticated_and_data_arrives_in_order() {
    let keys = [keypair(), keypair()];
    let (client, server) = open(Config::new(&keys[0], true).unwrap(), Config::new(&keys[1], true).unwrap()).await;
    let ((of_server, client), (of_client, server)) = (client.unwrap(), server.unwrap());
    assert_eq!((of_client, of_server), (keys[0].public().to_peer_id(), keys[1].public().to_peer_id()));
    exchange(client, server).await;
}

#[tokio::test]
async fn interoperates_with_libp2p_tls() {
    let keys = [keypair(), keypair()];
    let [ours, other] = keys.each_ref().map(|key| key.public().to_peer_id());
    let config = Config::new(&keys[0], true).unwrap();
    let other_config = theirs::Config::new(&keys[1]).unwrap();

    let (near, far) = pipe();
    let both = join(config.clone().upgrade_outbound(near, NAME), other_config.clone().upgrade_inbound(far, NAME));
    let (client, server) = both.await;
    let ((of_server, client), (of_client, server)) = (client.unwrap(), server.unwrap());
    assert_eq!((of_client, of_server), (ours, other));
    exchange(client, server).await;

    let (near, far) = pipe();
    let both = join(other_config.upgrade_outbound(near, NAME), config.upgrade_inbound(far, NAME));
    let (client, server) = both.await;
    let ((of_server, client), (of_client, server)) = (client.unwrap(), server.unwrap());
    assert_eq!((of_client, of_server), (other, ours));
    exchange(client, server).await;
}

#[tokio::test]
async fn a_cpu_without_aes_gets_chacha20() {
    for (client, server, suite) in [
        (true, true, CipherSuite::TLS13_AES_128_GCM_SHA256),
        (true, false, CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
        (false, true, CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
        (false, false, CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
    ] {
        let config = |has_aes| Config::new(&keypair(), has_aes).unwrap();
        let (client, server) = opened(config(client), config(server)).await;
        assert_eq!(client.state().negotiated_cipher_suite().unwrap().suite(), suite);
        exchange(client, server).await;
    }
}

#[tokio::test]
async fn keys_are_updated_under_load() {
    // Lower the number of records per key from the real limit of 2^24.
    let usual = TLS13_AES_128_GCM_SHA256.tls13().unwrap();
    let common = CipherSuiteCommon { confidentiality_limit: 10, ..usual.common };
    let suite = Tls13CipherSuite { common, ..*usual };
    let suite = SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)));
    let config = || {
        let (certificate, key) = certificate::generate(&keypair()).unwrap();
        let certified = CertifiedKey::new(vec![certificate], any_ecdsa_type(&key).unwrap());
        Config::with(&[suite], false, certified).unwrap()
    };
    let (client, server) = opened(config(), config()).await;
    exchange(client, server).await;
}

/// Reads to the end, which is an error unless the peer closed cleanly.
async fn ends(mut stream: Stream<Pipe>) -> io::Result<usize> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await
}

#[tokio::test]
async fn a_clean_close_differs_from_truncation() {
    let (mut client, server) = opened(config(), config()).await;
    client.write_all(&pattern(100)).await.unwrap();
    client.close().await.unwrap();
    assert_eq!(ends(server).await.unwrap(), 100);

    let (mut client, server) = opened(config(), config()).await;
    client.write_all(&pattern(100)).await.unwrap();
    client.flush().await.unwrap();
    drop(client);
    assert_eq!(ends(server).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn a_half_closed_stream_can_still_read() {
    let (mut client, mut server) = opened(config(), config()).await;
    let closed = async {
        client.close().await.unwrap();
        // Data that was in flight can still be read after closing.
        let mut bytes = [0; 3];
        client.read_exact(&mut bytes).await.unwrap();
        bytes
    };
    let answered = async {
        server.write_all(b"end").await.unwrap();
        server.flush().await.unwrap();
        let mut bytes = [0];
        assert_eq!(server.read(&mut bytes).await.unwrap(), 0);
        server.close().await.unwrap();
        assert_eq!(server.read(&mut bytes).await.unwrap(), 0);
        assert!(server.write_all(b"more").await.is_err());
    };
    assert_eq!(join(closed, answered).await.0, *b"end");
}

fn config_with(certificates: Vec<CertificateDer<'static>>, key: &rustls::pki_types::PrivateKeyDer<'_>) -> Config {
    let certified = CertifiedKey::new(certificates, any_ecdsa_type(key).unwrap());
    Config::with(&[TLS13_AES_128_GCM_SHA256], false, certified).unwrap()
}

/// Configurations with invalid certificates, each with a description.
fn bad_configs() -> Vec<(&'static str, Config)> {
    let (good, key) = certificate::generate(&keypair()).unwrap();
    let (other, _) = certificate::generate(&keypair()).unwrap();
    let corrupted = |at: usize| {
        let mut bytes = good.to_vec();
        bytes[at] ^= 1;
        vec![CertificateDer::from(bytes)]
    };
    // The self-signature is at the end of the certificate, and the public key is in the middle.
    let last = good.len() - 1;
    vec![
        ("of another key", config_with(vec![other.clone()], &key)),
        ("two of them", config_with(vec![good.clone(), other], &key)),
        ("none", config_with(vec![], &key)),
        ("no certificate", config_with(vec![CertificateDer::from(pattern(300))], &key)),
        ("a spoilt signature", config_with(corrupted(last), &key)),
        ("a spoilt middle", config_with(corrupted(last / 2), &key)),
    ]
}

/// The error of one side. A client's handshake can finish first, so its error may appear on the first read.
async fn refuses(side: Opened) -> String {
    match side {
        Err(error) => error.to_string(),
        Ok((_, mut stream)) => stream.read(&mut [0; 9]).await.expect_err("nothing comes").to_string(),
    }
}

#[tokio::test]
async fn a_bad_certificate_is_refused_and_both_sides_learn_why() {
    let good = config();
    for (what, bad) in bad_configs() {
        let mut pairs = vec![(bad.clone(), good.clone())];
        // rustls cannot run a server without a certificate.
        if what != "none" {
            pairs.push((good.clone(), bad));
        }
        for (client, server) in pairs {
            let (client, server) = open(client, server).await;
            let refused = [refuses(server).await, refuses(client).await];
            for text in refused {
                let clear = ["ertificate", "alert", "BadSignature", "signature", "peer"];
                assert!(clear.iter().any(|word| text.contains(word)), "{what}: {text}");
            }
        }
    }
}

#[tokio::test]
async fn rubbish_instead_of_a_handshake_is_refused_soon() {
    let record = |kind: u8, content: &[u8]| {
        let mut bytes = vec![kind, 3, 3];
        bytes.extend((content.len() as u16).to_be_bytes());
        bytes.extend(content);
        bytes
    };
    // A handshake message that claims to have 16 MB and never ends.
    let mut long = vec![1, 0xff, 0xff, 0xff];
    long.extend(pattern(16_000));
    let rubbish = [
        ("zeros", vec![0]),
        ("text", b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n".to_vec()),
        ("noise", pattern(5_000)),
        ("empty handshakes", record(22, &[])),
        ("a long handshake", record(22, &long)),
        ("changes of cipher", record(20, &[1])),
        ("warnings", record(21, &[1, 90])),
        ("data", record(23, &pattern(500))),
    ];
    for (what, bytes) in rubbish {
        for is_client in [false, true] {
            let socket = Socket::new(usize::MAX, 0);
            socket.inner().incoming.extend(bytes.iter().cycle().take(4 * BUFFER_SIZE));
            socket.inner().is_ended = true;
            let error = Stream::open(socket.clone(), config(), is_client).await.err().expect(what);
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{what}: {error}");
            let taken = 4 * BUFFER_SIZE - socket.inner().incoming.len();
            assert!(taken <= 2 * BUFFER_SIZE, "{what}: {taken} bytes");
        }
    }
}

#[tokio::test]
async fn rubbish_after_the_handshake_is_refused() {
    let (mut client, mut server) = opened(config(), config()).await;
    client.socket().write_all(&pattern(500)).await.unwrap();
    client.socket().flush().await.unwrap();
    let error = server.read(&mut [0; 9]).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    // The error is permanent.
    assert!(server.read(&mut [0; 9]).await.is_err());
    assert!(server.write_all(&[0; 9]).await.is_err() || server.flush().await.is_err());
}

#[tokio::test]
async fn buffers_are_bounded_and_freed_when_idle() {
    let (mut client, mut server) = opened(config(), config()).await;
    let mut written = 0;
    // With no reader, write until backpressure stops the stream.
    poll_fn(|context| {
        loop {
            match Pin::new(&mut client).poll_write(context, &[7; 50_000]) {
                Poll::Ready(count) => written += count.unwrap(),
                Poll::Pending => return Poll::Ready(()),
            }
            assert!(client.buffer_capacity() <= 3 * BUFFER_SIZE, "{}", client.buffer_capacity());
        }
    })
    .await;
    assert!(written >= 100_000, "{written}");
    // All data arrives, and the reader's buffers are bounded too.
    let read = async {
        let mut count = 0;
        while count < written {
            let more = server.read(&mut [0; 1_000]).await.unwrap();
            assert!(server.buffer_capacity() <= 2 * BUFFER_SIZE, "{}", server.buffer_capacity());
            count += more;
        }
    };
    join(read, async { client.flush().await.unwrap() }).await;
    // Small messages in both directions free all buffers.
    for _ in 0..2 {
        client.write_all(b"ping").await.unwrap();
        client.flush().await.unwrap();
        server.read_exact(&mut [0; 4]).await.unwrap();
        server.write_all(b"pong").await.unwrap();
        server.flush().await.unwrap();
        client.read_exact(&mut [0; 4]).await.unwrap();
    }
    assert_eq!((client.buffer_capacity(), server.buffer_capacity()), (0, 0));
}
