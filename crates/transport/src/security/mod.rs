//! Negotiates the encryption of a connection: TLS 1.3 or Noise.
//!
//! TLS certificates have a validity period, which requires a correct clock. A device without a clock battery starts in
//! 1970, so it offers only Noise until its clock is set.

#[cfg(test)]
mod tests;

use crate::{CoalescingStream, Noise, is_clock_set, tls};
use futures::future::{BoxFuture, Either, FutureExt};
use futures::io::{AsyncRead, AsyncWrite};
use libp2p::core::UpgradeInfo;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::identity::Keypair;
use libp2p::{PeerId, noise};
use std::time::SystemTime;

/// libp2p's protocol id for Noise.
const NOISE: &str = "/noise";

/// TLS 1.3 and Noise, for [`with_tcp`](libp2p::SwarmBuilder::with_tcp).
///
/// Both are accepted. The dialler proposes TLS first if its CPU has AES instructions. Otherwise it proposes Noise
/// first, whose ChaCha20-Poly1305 is then faster.
#[derive(Clone)]
pub struct Security {
    tls: tls::Config,
    noise: Noise,
    is_tls_first: bool,
    clock: fn() -> SystemTime,
}

/// A failure to set up encryption.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub enum SecurityError {
    /// TLS failed.
    Tls(#[from] tls::TlsError),
    /// Noise failed.
    Noise(#[from] noise::Error),
}

impl Security {
    /// Creates the upgrade for the local identity `keypair`.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn new(keypair: &Keypair) -> Result<Security, SecurityError> {
        Security::with_aes(keypair, tls::has_aes())
    }

    /// Like [`new`](Self::new), but without detecting the CPU's AES support.
    pub(crate) fn with_aes(keypair: &Keypair, has_aes: bool) -> Result<Security, SecurityError> {
        let tls = tls::Config::new(keypair, has_aes)?;
        Ok(Security { tls, noise: Noise::new(keypair)?, is_tls_first: has_aes, clock: SystemTime::now })
    }
}

impl UpgradeInfo for Security {
    type Info = &'static str;
    type InfoIter = std::iter::Copied<std::slice::Iter<'static, &'static str>>;

    fn protocol_info(&self) -> Self::InfoIter {
        let names: &[&str] = match (is_clock_set((self.clock)()), self.is_tls_first) {
            (true, true) => &[tls::NAME, NOISE],
            (true, false) => &[NOISE, tls::NAME],
            (false, _) => &[NOISE],
        };
        names.iter().copied()
    }
}

type Secured<S> = Either<tls::Stream<S>, noise::Output<CoalescingStream<S>>>;

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> InboundConnectionUpgrade<S> for Security {
    type Output = (PeerId, Secured<S>);
    type Error = SecurityError;
    type Future = BoxFuture<'static, Result<Self::Output, SecurityError>>;

    fn upgrade_inbound(self, stream: S, name: &'static str) -> Self::Future {
        async move {
            if name == tls::NAME {
                let (peer, stream) = self.tls.upgrade_inbound(stream, name).await?;
                return Ok((peer, Either::Left(stream)));
            }
            let (peer, stream) = self.noise.upgrade_inbound(stream, name).await?;
            Ok((peer, Either::Right(stream)))
        }
        .boxed()
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> OutboundConnectionUpgrade<S> for Security {
    type Output = (PeerId, Secured<S>);
    type Error = SecurityError;
    type Future = BoxFuture<'static, Result<Self::Output, SecurityError>>;

    fn upgrade_outbound(self, stream: S, name: &'static str) -> Self::Future {
        async move {
            if name == tls::NAME {
                let (peer, stream) = self.tls.upgrade_outbound(stream, name).await?;
                return Ok((peer, Either::Left(stream)));
            }
            let (peer, stream) = self.noise.upgrade_outbound(stream, name).await?;
            Ok((peer, Either::Right(stream)))
        }
        .boxed()
    }
}
