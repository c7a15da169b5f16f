use super::*;
use der::Tag;
use libp2p::tls::certificate as theirs;

fn check_at(certificate: &CertificateDer<'_>, at: u64) -> Result<(), BadCertificate> {
    let algorithms = enroute_crypto::provider().signature_verification_algorithms;
    check(certificate, &algorithms, UnixTime::since_unix_epoch(Duration::from_secs(at)))
}

/// In 2026.
const NOW: u64 = 1_790_000_000;

#[test]
fn certificates_interoperate_with_libp2p() {
    let owner = Keypair::generate_ed25519();
    let id = owner.public().to_peer_id();
    let (ours, _) = generate(&owner).unwrap();
    assert_eq!(theirs::parse(&ours).unwrap().peer_id(), id);
    let (other, _) = theirs::generate(&owner).unwrap();
    for certificate in [ours, other] {
        check_at(&certificate, NOW).unwrap();
        assert_eq!(peer(&certificate).unwrap(), id);
    }
}

#[test]
fn no_bit_of_a_certificate_may_change() {
    let (good, _) = generate(&Keypair::generate_ed25519()).unwrap();
    for at in 0..good.len() {
        for bit in 0..8 {
            let mut bytes = good.to_vec();
            bytes[at] ^= 1 << bit;
            assert!(check_at(&bytes.into(), NOW).is_err(), "bit {bit} of byte {at}");
        }
    }
    for length in 0..good.len() {
        assert!(check_at(&good[..length].into(), NOW).is_err(), "{length} bytes");
    }
}

/// Generates a certificate and applies `change` before it is self-signed.
fn changed(change: impl FnOnce(&mut TbsCertificate<'_>)) -> CertificateDer<'static> {
    let (certificate, key) = generate(&Keypair::generate_ed25519()).unwrap();
    let mut content = Certificate::from_der(&certificate).unwrap().content.decode_as().unwrap();
    change(&mut content);
    let content = content.to_der().unwrap();

    let PrivateKeyDer::Pkcs8(key) = key else { panic!("it is of another form") };
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, key.secret_pkcs8_der(), &random).unwrap();
    let signature = pair.sign(&random, &content).unwrap();
    let certificate = Certificate {
        content: AnyRef::from_der(&content).unwrap(),
        algorithm: sequence(&alg_id::ECDSA_SHA256).unwrap(),
        signature: BitStringRef::from_bytes(signature.as_ref()).unwrap(),
    };
    certificate.to_der().unwrap().into()
}

#[test]
fn a_certificate_is_for_the_key_that_its_owner_has_signed() {
    let (other, _) = generate(&Keypair::generate_ed25519()).unwrap();
    let stolen: TbsCertificate<'_> = Certificate::from_der(&other).unwrap().content.decode_as().unwrap();
    let forged = changed(|content| {
        let value = stolen.extensions[0].value.to_vec().leak();
        content.extensions[0].value = value;
    });
    let refused = check_at(&forged, NOW);
    assert!(matches!(refused, Err(BadCertificate::Signature)), "{refused:?}");
}

#[test]
fn early_start_dates_and_non_critical_extensions_are_accepted() {
    let early = changed(|content| {
        content.validity.not_before = AnyRef::new(Tag::GeneralizedTime, b"00010101000000Z").unwrap();
    });
    check_at(&early, NOW).unwrap();
    // 2.25.(2^128 - 1), the OID of a UUID.
    const UUID: &[u8] =
        &[0x69, 0x83, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 0x7f];
    let with = |critical| {
        changed(|content| {
            let id = AnyRef::new(Tag::ObjectIdentifier, UUID).unwrap();
            content.extensions.push(Extension { id, critical, value: b"more" });
        })
    };
    check_at(&with(false), NOW).unwrap();
    let refused = check_at(&with(true), NOW);
    assert!(matches!(refused, Err(BadCertificate::Extension)), "{refused:?}");
}

#[test]
fn the_validity_period_is_enforced() {
    let (certificate, _) = generate(&Keypair::generate_ed25519()).unwrap();
    let [from, until] = VALIDITY.map(|time| time.as_secs());
    for (at, is_valid) in [(from - 1, false), (from, true), (until, true), (until + 1, false)] {
        assert_eq!(check_at(&certificate, at).is_ok(), is_valid, "{at}");
    }
}
