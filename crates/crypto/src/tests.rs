use super::*;

#[test]
fn both_sides_have_the_same_secret() {
    let client = X25519MLKEM768.start().unwrap();
    assert_eq!(client.pub_key().len(), 1216);
    assert!(client.pub_key().ends_with(client.hybrid_component().unwrap().1));
    let server = X25519MLKEM768.start_and_complete(client.pub_key()).unwrap();
    assert_eq!((server.group, server.pub_key.len()), (NamedGroup::X25519MLKEM768, 1120));
    let secret = client.complete(&server.pub_key).unwrap();
    assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
    assert_eq!(secret.secret_bytes().len(), 64);
}

#[test]
fn a_server_may_support_only_x25519() {
    let client = X25519MLKEM768.start().unwrap();
    let (group, share) = client.hybrid_component().unwrap();
    assert_eq!(group, NamedGroup::X25519);
    let server = X25519.start_and_complete(share).unwrap();
    let secret = client.complete_hybrid_component(&server.pub_key).unwrap();
    assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
}

#[test]
fn invalid_key_shares_are_rejected() {
    let good = X25519MLKEM768.start().unwrap().pub_key().to_vec();
    // The coefficients of an ML-KEM key are below 3329, so 4095 is invalid.
    let beyond = [&[0xff; ENCAPSULATION_KEY_LEN][..], &good[ENCAPSULATION_KEY_LEN..]].concat();
    for share in [
        &[][..],
        &good[..ENCAPSULATION_KEY_LEN - 1],
        &good[..ENCAPSULATION_KEY_LEN],
        &good[..good.len() - 1],
        &[&good[..], &[0]].concat(),
        &beyond,
    ] {
        assert!(X25519MLKEM768.start_and_complete(share).is_err(), "{} bytes", share.len());
        assert!(X25519MLKEM768.start().unwrap().complete(share).is_err(), "{} bytes", share.len());
    }
}

#[test]
fn the_provider_becomes_the_default() {
    provider();
    assert!(CryptoProvider::get_default().is_some());
}

#[test]
fn the_hybrid_group_is_preferred() {
    let groups: Vec<_> = provider().kx_groups.iter().map(|group| group.name()).collect();
    assert_eq!(groups[..2], [NamedGroup::X25519MLKEM768, NamedGroup::X25519]);
}
