//! NATS JetStream. The server acknowledges each message to its publisher, and pushes it to consumers that send no acks.

use crate::Failure;
use crate::nats::{self, connect, settle};
use crate::role::{Meter, Sender, serve_subscriber, tell_ready};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

/// Maximum unacknowledged messages, the same as in an Enroute session.
const WINDOW: usize = 4_096;
const STREAM: &str =
    r#"{"name":"BENCH","subjects":["bench.x"],"storage":"file","retention":"limits","num_replicas":1}"#;

pub(crate) struct Publisher {
    inner: nats::Publisher,
    /// Number of unacknowledged messages.
    open: usize,
}

impl Publisher {
    pub(crate) fn connect(address: &str, body: usize) -> Result<Publisher, Failure> {
        Ok(Publisher { inner: nats::Publisher::connect_with(address, body, "stored")?, open: 0 })
    }

    /// Flushes, then reads acknowledgements until at most `open` are outstanding.
    fn wait(&mut self, open: usize) -> Result<(), Failure> {
        if self.open > open {
            self.inner.output.flush()?;
        }
        while self.open > open {
            let answer = read_answer(&mut self.inner.input)?;
            if !answer.starts_with(br#"{"stream""#) {
                return Err(String::from_utf8_lossy(&answer).into());
            }
            self.open -= 1;
        }
        Ok(())
    }
}

impl Sender for Publisher {
    fn send(&mut self, moments: &[u64]) {
        self.wait(WINDOW - moments.len()).expect("the server stores");
        self.inner.send(moments);
        self.open += moments.len();
    }

    fn finish(&mut self) {
        self.wait(0).expect("the server stores");
    }
}

/// Reads the payload of the next message.
fn read_answer(input: &mut BufReader<TcpStream>) -> Result<Vec<u8>, Failure> {
    let mut line = String::new();
    loop {
        line.clear();
        if input.read_line(&mut line)? == 0 {
            return Err("the server is gone".into());
        }
        if let Some(length) = nats::length_in(&line) {
            let mut content = vec![0; length];
            input.read_exact(&mut content)?;
            return Ok(content);
        }
    }
}

pub(crate) fn subscribe(address: &str, connections: usize) -> Result<(), Failure> {
    let meter = Arc::new(Meter::default());
    for number in 0..connections {
        let (mut output, mut input) = connect(address)?;
        write!(output, "SUB answers 1\r\nSUB pushed.{number} 2\r\n")?;
        settle(&mut output, &mut input)?;
        let config = format!(r#"{{"deliver_subject":"pushed.{number}","deliver_policy":"new","ack_policy":"none"}}"#);
        let consumer = format!(r#"{{"stream_name":"BENCH","config":{config}}}"#);
        for (subject, request) in [("STREAM.CREATE", STREAM), ("CONSUMER.CREATE", &consumer)] {
            write!(output, "PUB $JS.API.{subject}.BENCH answers {}\r\n{request}\r\n", request.len())?;
            output.flush()?;
            let answer = String::from_utf8(read_answer(&mut input)?)?;
            if answer.contains(r#""error""#) {
                return Err(answer.into());
            }
        }
        nats::count_in_background(output, input, &meter);
    }
    tell_ready("");
    serve_subscriber(&meter);
    Ok(())
}
