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
fn a_server_may_know_x25519_alone() {
    let client = X25519MLKEM768.start().unwrap();
    let (group, share) = client.hybrid_component().unwrap();
    assert_eq!(group, NamedGroup::X25519);
    let server = X25519.start_and_complete(share).unwrap();
    let secret = client.complete_hybrid_component(&server.pub_key).unwrap();
    assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
}

#[test]
fn what_is_no_key_is_refused() {
    let good = X25519MLKEM768.start().unwrap().pub_key().to_vec();
    // The coefficients of an ML-KEM key are below 3329, so 4095 is invalid.
    let beyond = [&[0xff; ENCAPSULATION_KEY][..], &good[ENCAPSULATION_KEY..]].concat();
    for share in [
        &[][..],
        &good[..ENCAPSULATION_KEY - 1],
        &good[..ENCAPSULATION_KEY],
        &good[..good.len() - 1],
        &[&good[..], &[0]].concat(),
        &beyond,
    ] {
        assert!(X25519MLKEM768.start_and_complete(share).is_err(), "{} bytes", share.len());
        assert!(X25519MLKEM768.start().unwrap().complete(share).is_err(), "{} bytes", share.len());
    }
}

#[test]
fn rustls_need_not_choose_any_more() {
    provider();
    assert!(CryptoProvider::get_default().is_some());
}

#[test]
fn it_is_the_first_choice() {
    let groups: Vec<_> = provider().kx_groups.iter().map(|group| group.name()).collect();
    assert_eq!(groups[..2], [NamedGroup::X25519MLKEM768, NamedGroup::X25519]);
}
