//! Measures handshakes and cipher throughput: `cargo bench -p enroute-transport --bench encryption`.

use enroute_transport::Security;
use futures::future::try_join;
use libp2p::core::UpgradeInfo;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::identity::Keypair;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use std::hint::black_box;
use std::time::Instant;
use tokio_util::compat::TokioAsyncReadCompatExt;

type Failure = Box<dyn std::error::Error>;

const HANDSHAKES: u32 = 2_000;
const RECORD_SIZE: usize = 16_384;
const RECORDS: usize = 100_000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let near = Security::new(&Keypair::generate_ed25519())?;
    let far = Security::new(&Keypair::generate_ed25519())?;
    for name in near.protocol_info() {
        let started = Instant::now();
        for _ in 0..HANDSHAKES {
            let (here, there) = tokio::io::duplex(100_000);
            let dialled = near.clone().upgrade_outbound(here.compat(), name);
            try_join(dialled, far.clone().upgrade_inbound(there.compat(), name)).await?;
        }
        println!("{name}: {:.0?} for the handshake of both sides", started.elapsed() / HANDSHAKES);
    }
    for algorithm in [&AES_128_GCM, &AES_256_GCM, &CHACHA20_POLY1305] {
        let key = vec![7; algorithm.key_len()];
        let key = LessSafeKey::new(UnboundKey::new(algorithm, &key).map_err(|_| "no key")?);
        let mut piece = vec![1; RECORD_SIZE];
        let started = Instant::now();
        for _ in 0..RECORDS {
            let nonce = Nonce::assume_unique_for_key([0; 12]);
            key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut piece).map(drop).map_err(|_| "too long")?;
            black_box(&piece);
        }
        let bytes = (RECORD_SIZE * RECORDS) as f64;
        println!("{algorithm:?}: {:.1} GB/s in pieces of 16 KiB", bytes / started.elapsed().as_secs_f64() / 1e9);
    }
    Ok(())
}
