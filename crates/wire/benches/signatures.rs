//! Measures the cost of signatures for a broker that joins a network of 1,000 others, and the cost of MACs on control
//! messages: `cargo bench -p enroute-wire --bench signatures`.

use bytes::BytesMut;
use ed25519_dalek::{Signature, Signer, SigningKey, Verifier};
use enroute_filter::Filter;
use enroute_types::{
    AnnouncedFilter, BrokerId, BrokerIncarnation, LinkEnd, LinkState, Message, Routed, RoutedBody, Scope, ScopeRecord,
    Version,
};
use enroute_wire::{Claim, ControlFrame, FrameReader, Traffic, encode_message, mac_input, seal_link_state, seal_scope};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

type Failure = Box<dyn std::error::Error>;

const BROKERS: u16 = 1_000;
const LINKS: u64 = 5;

fn main() -> Result<(), Failure> {
    let keys: Vec<SigningKey> = (0..BROKERS).map(key).collect();
    let records: Vec<Message> = keys.iter().map(records).collect::<Result<Vec<_>, _>>()?.concat();
    println!("a link state with {LINKS} links and a scope with a filter, of each of {BROKERS} brokers:");
    let unsigned: Vec<Message> = records.iter().map(without_signature).collect();
    for (records, name) in [(unsigned, "without signatures"), (records, "with signatures")] {
        let mut bytes = BytesMut::new();
        records.iter().try_for_each(|record| encode_message(record, &mut bytes))?;
        let (took, held) = read(&bytes, &keys)?;
        println!(
            "  {name}: {} bytes come, {took:.1?} to read and check them, {held} bytes of seals are held",
            bytes.len()
        );
    }
    measure_macs();
    Ok(())
}

/// The CPU time of this thread, which other programs barely affect.
#[cfg(unix)]
fn cpu_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// This system lacks that clock, so the benchmark uses the wall clock.
#[cfg(not(unix))]
fn cpu_time() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn key(number: u16) -> SigningKey {
    let mut secret = [7; 32];
    secret[..2].copy_from_slice(&number.to_le_bytes());
    SigningKey::from_bytes(&secret)
}

/// A broker's signed link state and scope.
fn records(key: &SigningKey) -> Result<Vec<Message>, Failure> {
    // This has the length of a real peer id.
    let public = key.verifying_key().to_bytes().map(|byte| format!("{byte:02x}")).concat();
    let peer_id: Arc<str> = format!("12D3Koo{}", &public[..45]).into();
    let (origin, version) = (BrokerId::of_peer(&peer_id), Version { incarnation: 1_790_000_000_000, sequence: 9 });
    let link = |place| LinkEnd { neighbour: BrokerId(origin.0 ^ place << 60), cost: 4, nonce: origin.0 };
    let links = LinkState {
        origin,
        peer_id: peer_id.clone(),
        start_nonce: origin.0,
        version,
        starting: false,
        addresses: vec![format!("/ip4/192.0.2.1/tcp/7440/p2p/{peer_id}")],
        links: (0..LINKS).map(link).collect(),
        invitation: None,
        letter_key: Some([1; 32]),
        seal: None,
    };
    let filter: Filter = "kind = 'reading' AND site = 'north'".parse()?;
    let scope = Scope::Filters(filter.conjunctions().iter().map(AnnouncedFilter::of).collect());
    let scope = ScopeRecord { origin, version, scope, seal: None };
    let sign = |body: &[u8]| key.sign(body).to_bytes();
    let (links, scope) = (seal_link_state(&links, sign)?, seal_scope(&scope, &peer_id, sign)?);
    Ok(vec![Message::LinkState(links.into()), Message::Scope(scope.into())])
}

fn without_signature(record: &Message) -> Message {
    match record {
        Message::LinkState(links) => Message::LinkState(LinkState { seal: None, ..LinkState::clone(links) }.into()),
        Message::Scope(scope) => Message::Scope(ScopeRecord { seal: None, ..ScopeRecord::clone(scope) }.into()),
        other => other.clone(),
    }
}

/// Decodes frames and verifies their signatures. Returns the CPU time, and the bytes of seals that a broker would hold.
fn read(bytes: &[u8], keys: &[SigningKey]) -> Result<(Duration, usize), Failure> {
    let (mut reader, mut held, mut count) = (FrameReader::new(Traffic::Control), 0, 0);
    let begun = cpu_time();
    for chunk in bytes.chunks(64 << 10) {
        reader.push(chunk);
        while let Some(frame) = reader.next_frame()? {
            let ControlFrame::Message(message) = ControlFrame::decode(&frame)? else { continue };
            if let Some(Claim { signed, signature, .. }) = Claim::of(&message) {
                // A peer id holds the key in this form, so it is parsed for each record.
                let key = ed25519_dalek::VerifyingKey::from_bytes(keys[count / 2].verifying_key().as_bytes())?;
                key.verify(&signed, &Signature::from_slice(&signature)?)?;
                held += signed.len() + signature.len();
            }
            count += 1;
        }
    }
    Ok((cpu_time() - begun, held))
}

/// Measures the key agreement that the first message to a broker needs, and the MAC that each message needs.
fn measure_macs() {
    let incarnation = |broker| BrokerIncarnation { broker: BrokerId(broker), incarnation: 1_790_000_000_000 };
    let routed = |received| {
        let body = RoutedBody::Ack { epoch: 1, received };
        Routed { source: incarnation(1), destination: incarnation(2), passed: 0, body, mac: None }
    };
    let public = x25519([2; 32], X25519_BASEPOINT_BYTES);
    let begun = cpu_time();
    let secrets: Vec<[u8; 32]> = (0..BROKERS).map(|number| x25519([number as u8; 32], public)).collect();
    println!("the secret of two brokers: {:.1?}", (cpu_time() - begun) / BROKERS.into());
    let begun = cpu_time();
    for number in 0..100_000 {
        let mut mac = Hmac::<Sha256>::new_from_slice(&secrets[0]).expect("a key may have any length");
        mac.update(&mac_input(&routed(number), |_| [0; 32]));
        black_box(mac.finalize());
    }
    println!("the code of a letter: {:.2?}", (cpu_time() - begun) / 100_000);
}
