//! Completes a server's certificate chain from a set of authorities, as OpenSSL does for Mosquitto.

use super::x509::Certificate;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use std::time::UNIX_EPOCH;

/// Appends the issuers of a chain's last certificate. The root is left out, because a client needs its own copy.
pub(super) fn complete(
    chain: &mut Vec<CertificateDer<'static>>,
    authorities: &[CertificateDer<'static>],
    provider: &CryptoProvider,
) {
    let (algorithms, now) = (provider.signature_verification_algorithms.all, UNIX_EPOCH.elapsed().unwrap_or_default());
    while let Some(last) = chain.last().and_then(|last| Certificate::parse(last)) {
        let unused = authorities.iter().filter(|encoded| !chain.contains(encoded));
        let parsed = unused.filter_map(|encoded| Some((encoded, Certificate::parse(encoded)?)));
        let named = parsed.filter(|(_, it)| it.subject == last.issuer && it.subject != it.issuer);
        // The signature only ranks the candidates, because clients may know more algorithms than the gateway.
        let best = named.max_by_key(|(_, it)| (last.is_signed_by(it, algorithms), it.is_valid_at(now)));
        let Some((issuer, _)) = best else { return };
        chain.push(issuer.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, CertifiedIssuer, DnType, KeyPair};

    fn issue(name: &str, issuer: Option<&CertifiedIssuer<KeyPair>>) -> CertifiedIssuer<'static, KeyPair> {
        let (mut params, key_pair) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        match issuer {
            Some(issuer) => CertifiedIssuer::signed_by(params, key_pair, issuer).unwrap(),
            None => CertifiedIssuer::self_signed(params, key_pair).unwrap(),
        }
    }

    #[test]
    fn only_the_missing_intermediates_are_added() {
        let root = issue("root", None);
        let upper = issue("upper", Some(&root));
        let [lower, namesake, unrelated] = ["lower", "lower", "devices"].map(|name| issue(name, Some(&upper)));
        let server = issue("server", Some(&lower));
        let authorities = [&root, &upper, &lower, &namesake, &unrelated].map(|it| it.der().clone());
        let expected = [&server, &lower, &upper].map(|it| it.der().clone());
        for given in 1..=expected.len() {
            let mut chain = expected[..given].to_vec();
            complete(&mut chain, &authorities, &enroute_crypto::provider());
            assert_eq!(chain, expected);
        }
    }
}
