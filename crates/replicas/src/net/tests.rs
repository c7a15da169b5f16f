//! Tests of authentication, the hello, deadlines and cancellation. The tests of the set exercise Raft's traffic.

use super::messages::{Request, Response};
use super::pipeline::Pipeline;
use super::protocol::{self, answer_hello, read_frame, read_json, write_frame, write_json};
use super::*;
use crate::types::{Member, ReplicaId, Vote};
use bytes::Bytes;
use enroute_transport::SameKeyTls;
use futures::{FutureExt, StreamExt};
use libp2p::identity::Keypair;
use openraft::network::{NetStreamAppend, RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

const DEADLINE: Duration = Duration::from_secs(30);

fn echo(endpoint: Endpoint) -> Server {
    Server::start(endpoint, |request| std::future::ready(request).boxed())
}

fn listen(key: &Keypair) -> (Server, u16) {
    let (endpoint, address) = Endpoint::bind("127.0.0.1:0".parse().unwrap(), key).unwrap();
    (echo(endpoint), address.port())
}

fn vote(term: u64) -> Request {
    Request::Vote(VoteRequest::new(Vote::new(term, ReplicaId(1)), None).into())
}

#[tokio::test]
async fn both_ends_must_prove_the_key() {
    let (key, other) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
    let (_server, port) = listen(&key);
    let address = format!("localhost:{port}");
    assert_eq!(Dialer::tls(&key).unwrap().call(&address, "hi".into(), DEADLINE).await.unwrap(), "hi");
    let refused = Dialer::tls(&other).unwrap().call(&address, "hi".into(), DEADLINE).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::PermissionDenied);

    let (near, far) = tokio::io::duplex(1 << 16);
    let tls = |key| SameKeyTls::new(key).unwrap();
    let (accepted, _) = tokio::join!(tls(&key).accept(near.compat()), tls(&other).connect(far.compat()));
    assert_eq!(accepted.map(|stream| drop(stream.compat())).unwrap_err().kind(), ErrorKind::PermissionDenied);
}

#[tokio::test]
async fn a_handshake_does_not_run_on_the_runtime_that_has_accepted_it() {
    let key = Keypair::generate_ed25519();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = listener.accept().await.unwrap();
    let mut acceptor = tcp::Acceptor::new(listener, &key).unwrap();
    // This stands for Raft's runtime, and never runs a task.
    let raft = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let entered = raft.enter();
    acceptor.start_handshake(accepted);
    drop(entered);
    raft.shutdown_background();
    let handshake = SameKeyTls::new(&key).unwrap().connect(dialled.compat());
    assert!(timeout(DEADLINE, handshake).await.unwrap().is_ok());
}

#[tokio::test]
async fn idle_connections_do_not_lock_replicas_out() {
    enroute_node::replication::raise_open_file_limit();
    let key = Keypair::generate_ed25519();
    let (_server, port) = listen(&key);
    let mut idle = Vec::new();
    for _ in 0..=tcp::MAX_UNAUTHENTICATED {
        idle.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    let dialer = Dialer::tls(&key).unwrap();
    assert_eq!(dialer.call(&format!("127.0.0.1:{port}"), "hi".into(), DEADLINE).await.unwrap(), "hi");
    assert!(matches!(idle[0].read(&mut [0]).await, Ok(0) | Err(_)));
}

#[tokio::test(start_paused = true)]
async fn a_hello_is_accepted_only_if_its_versions_and_its_purpose_are_understood() {
    let raft = json!({"raft": {"target": 7}});
    for (protocols, format, purpose, expected) in [
        ([1, 9], 1, raft.clone(), r#""protocol":1"#),
        ([1, 1], 9, json!("calls"), r#""protocol":1"#),
        ([8, 9], 1, raft.clone(), "upgrade the older replica"),
        ([1, 1], 9, raft, "cannot read entries of format 9"),
        ([1, 1], 1, json!("later"), "cannot read the hello"),
    ] {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (mut near, mut far): (Stream, Stream) = (Box::new(near), Box::new(far));
        let protocols = json!({"start": protocols[0], "end": protocols[1]});
        let hello = json!({"protocols": protocols, "entry_format": format, "purpose": purpose, "later": true});
        write_json(&mut near, &hello).await.unwrap();
        let admitted = answer_hello(&mut far, Ok).await;
        let answer = read_json::<Value>(&mut near, DEADLINE).await.unwrap().to_string();
        assert!(answer.contains(expected) && admitted.is_ok() == answer.contains("accepted"), "{hello}: {answer}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_for_another_id_is_refused() {
    let network = MemoryNetwork::new(0);
    let _server = echo(network.endpoint("a:1"));
    let error = Pipeline::new(network.dialer("b:1"), ReplicaId(7), "a:1".into()).send(vote(1)).await.err().unwrap();
    assert!(error.to_string().contains("0000000000000007 does not run at this address"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn oversized_truncated_and_stalled_frames_are_errors() {
    let oversized = read_frame(&mut &u32::MAX.to_le_bytes()[..], DEADLINE).await.unwrap_err();
    assert!(oversized.to_string().contains("exceeds the limit"));
    assert_eq!(read_frame(&mut &[2, 0, 0, 0, 1][..], DEADLINE).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    let (mut near, mut far) = tokio::io::duplex(64);
    near.write_all(&[2, 0, 0, 0, 1]).await.unwrap();
    assert_eq!(read_frame(&mut far, DEADLINE).await.unwrap_err().kind(), ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn calls_survive_a_timeout_and_a_restart() {
    let network = MemoryNetwork::new(0);
    let (server, dialer) = (echo(network.endpoint("a:1")), network.dialer("b:1"));
    let call = |text: &'static str| dialer.call("a:1", Bytes::from(text), DEADLINE);
    assert_eq!(call("first").await.unwrap(), "first");
    network.cut("a:1", "b:1");
    assert_eq!(call("late").await.unwrap_err().kind(), ErrorKind::TimedOut);
    network.heal();
    assert_eq!(call("second").await.unwrap(), "second");
    drop(server);
    let _server = echo(network.endpoint("a:1"));
    tokio::time::sleep(Duration::from_millis(1)).await; // sleep: paused time, in which the connection ends
    assert_eq!(call("third").await.unwrap(), "third");
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_matches_responses_despite_cancellation_and_fails_when_it_stalls() {
    let network = MemoryNetwork::new(0);
    let mut incoming = network.endpoint("a:1").incoming;
    let pipeline = Pipeline::new(network.dialer("b:1"), ReplicaId(7), "a:1".into());
    let (cancelled, wanted) = (pipeline.send(vote(1)), pipeline.send(vote(2)));
    let mut stream = incoming.next().await.unwrap();
    answer_hello(&mut stream, Ok).await.unwrap();
    // Both requests arrive before the first is answered.
    let frames = [read_frame(&mut stream, DEADLINE).await.unwrap(), read_frame(&mut stream, DEADLINE).await.unwrap()];
    drop(cancelled);
    for frame in frames {
        let Ok(Request::Vote(request)) = protocol::decode(&frame) else { panic!("not a vote") };
        let response =
            Response::Vote(VoteResponse::new(request.for_voter(Vote::new(0, ReplicaId(7))).vote, None, true).into());
        write_frame(&mut stream, &protocol::encode(&response).unwrap()).await.unwrap();
    }
    let Ok(Response::Vote(response)) = wanted.await else { panic!("not a vote") };
    assert_eq!(VoteResponse::from(response).vote, Vote::new(2, ReplicaId(1)));

    let stalled = timeout(Duration::from_secs(5), pipeline.send(vote(3))).await.unwrap();
    assert_eq!(stalled.err().unwrap().kind(), ErrorKind::TimedOut);
    let _next = pipeline.send(vote(4));
    assert!(timeout(DEADLINE, incoming.next()).await.is_ok(), "the next request dials again");
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_heartbeat_ends_at_its_time_limit_but_an_append_waits() {
    const LIMIT: Duration = Duration::from_millis(250);
    let memory = MemoryNetwork::new(0);
    let _silent = memory.endpoint("a:1");
    let mut network = Network::new(memory.dialer("b:1"), Default::default(), 4);
    let member = Member { address: "a:1".into() };
    let heartbeats = network.new_heartbeat_client(ReplicaId(7), &member).await;
    let appends = network.new_client(ReplicaId(7), &member).await;
    for (mut client, has_limit) in [(heartbeats, true), (appends, false)] {
        let vote = Vote::new_committed(1, ReplicaId(1));
        let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let responses = client.stream_append(futures::stream::iter([request]), RPCOption::new(LIMIT)).await.unwrap();
        assert_eq!(timeout(2 * LIMIT, responses.count()).await.is_ok(), has_limit);
    }
}
