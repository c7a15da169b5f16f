use super::*;
use enroute_broker::{Scope, Version};
use libp2p::identity::Keypair;

/// A link state and a scope as a peer signs them.
fn records(keypair: &Keypair) -> [Message; 2] {
    let peer_id: Arc<str> = keypair.public().to_peer_id().to_string().into();
    let (origin, version) = (BrokerId::of_peer(&peer_id), Version { incarnation: 1, sequence: 1 });
    let links = LinkState {
        origin,
        peer_id: peer_id.clone(),
        start_nonce: 1,
        version,
        starting: false,
        addresses: vec![],
        links: vec![],
        invitation: None,
        letter_key: None,
        seal: None,
    };
    let scope = ScopeRecord { origin, version, scope: Scope::Anything, seal: None };
    let sign = |words: &[u8]| keypair.sign(words).unwrap().try_into().unwrap();
    [
        Message::LinkState(seal_link_state(&links, sign).unwrap().into()),
        Message::Scope(seal_scope(&scope, &peer_id, sign).unwrap().into()),
    ]
}

#[test]
fn a_record_is_its_signers_alone() {
    for message in records(&Keypair::generate_ed25519()) {
        let claim = Claim::of(&message).expect("it is signed");
        assert!(is_signed(&claim));
        let other = Keypair::generate_ed25519().public().to_peer_id().to_string().into();
        assert!(!is_signed(&Claim { peer_id: other, ..claim.clone() }));
        assert!(!is_signed(&Claim { peer_id: "invalid".into(), ..claim.clone() }));
        for place in [0, claim.signed.len() - 1] {
            let mut signed = claim.signed.clone();
            signed[place] ^= 1;
            assert!(!is_signed(&Claim { signed, ..claim.clone() }));
        }
    }
}

#[test]
fn one_key_has_one_id() {
    let keypair = Keypair::generate_ed25519();
    let [message, _] = records(&keypair);
    let claim = Claim::of(&message).expect("it is signed");
    // The key with a field behind it that nobody knows: libp2p reads the same key.
    let key = [&keypair.public().encode_protobuf()[..], &[0x18, 1]].concat();
    let padded = PeerId::from_bytes(&[&[0, key.len() as u8][..], &key].concat()).expect("a peer id");
    assert!(PublicKey::try_decode_protobuf(padded.as_ref().digest()).is_ok());
    assert!(!is_signed(&Claim { peer_id: padded.to_string().into(), ..claim }));
}
