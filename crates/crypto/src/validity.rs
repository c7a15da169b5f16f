//! Reads the validity period of X.509 certificates.

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, Tagged};
use rustls::pki_types::CertificateDer;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A certificate's validity period, as durations since the Unix epoch.
///
/// # Errors
/// If the certificate is malformed up to and including its validity field.
pub fn validity(certificate: &CertificateDer<'_>) -> der::Result<RangeInclusive<Duration>> {
    let whole = AnyRef::from_der(certificate)?;
    let content: AnyRef<'_> = SliceReader::new(whole.value())?.decode()?;
    let mut fields = SliceReader::new(content.value())?;
    // Skip the version, serial number, signature algorithm and issuer.
    for _ in 0..4 {
        fields.decode::<AnyRef<'_>>()?;
    }
    let times: AnyRef<'_> = fields.decode()?;
    let mut times = SliceReader::new(times.value())?;
    Ok(unix_time(times.decode()?)?..=unix_time(times.decode()?)?)
}

/// Converts an ASN.1 time, clamping at the Unix epoch, because go-libp2p has issued certificates that start in the year
/// 1.
fn unix_time(time: AnyRef<'_>) -> der::Result<Duration> {
    match (time.tag(), time.value()) {
        (Tag::UtcTime, [b'5' | b'6', ..]) => Ok(Duration::ZERO),
        (Tag::UtcTime, _) => Ok(time.decode_as::<UtcTime>()?.to_unix_duration()),
        (Tag::GeneralizedTime, year) if year < b"1970".as_slice() => Ok(Duration::ZERO),
        _ => Ok(time.decode_as::<GeneralizedTime>()?.to_unix_duration()),
    }
}
