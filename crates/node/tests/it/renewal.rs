//! Parents hand renewed invitations to their leaf brokers.

use crate::leaf_rights::{Fleet, attached, device};
use crate::links::of_release;
use crate::raw::{RawPeer, encode_control, frames_to_the_end, hello_of};
use crate::support::{address, client, directory, event, filter, now, refusal_of, start, take, until, within};
use enroute_node::{Event, Invitation, Invited, LinkProfile, Node, REVOCATION, read_invitation, revoke};
use enroute_types::Role;
use enroute_wire::{BROKER_PROTOCOL, BROKER_VERSIONS, ControlFrame, Hello, HelloRefused, RefusalCode, Traffic};
use std::path::Path;

const DAY: u64 = 86_400;

fn hand_over(fleet: &Fleet, dir: &Path, renewal: &Invitation) {
    std::fs::create_dir_all(dir).unwrap();
    std::fs::write(dir.join("renewals"), renewal.sign(&fleet.network).unwrap() + " van\n").unwrap();
}

async fn is_expiring(node: &Node) -> bool {
    node.status_ext().await.unwrap().problems.iter().any(|problem| problem.kind == "invitation_expiring")
}

#[tokio::test]
async fn an_expired_site_gets_its_renewal_and_keeps_it_across_a_restart() {
    let (fleet, [at_hub, at_site]) = (Fleet::new(), ["expired-hub", "expired-site"].map(directory));
    let (hub, expired) = (start(fleet.hub(|_| ()).data_dir(&at_hub)).await, fleet.invitation(now() - 400 * DAY));
    let site = |hub| fleet.site(hub, &expired, |it| it.link_profile = LinkProfile::Metered).data_dir(&at_site);
    hand_over(&fleet, &at_hub, &fleet.invitation(now()));
    attached(site(&hub)).await.shutdown().await;

    let other_hub = start(fleet.hub(|_| ())).await;
    let restarted = attached(site(&other_hub)).await;
    assert!(!is_expiring(&restarted).await);
    restarted.shutdown().await;

    std::fs::write(at_site.join("renewed-invitation"), "eyJuZXR3").unwrap();
    attached(site(&hub)).await;
}

#[tokio::test]
async fn a_linked_site_is_renewed_and_keeps_its_link_past_the_old_expiry() {
    let (fleet, dir) = (Fleet::new(), directory("linked"));
    let (other, until_second) = (fleet.with_other_site(), now() + 2);
    hand_over(&fleet, &dir, &fleet.invitation(now()));
    let hub = start(fleet.hub(|_| ()).data_dir(&dir)).await;
    let site = |fleet: &Fleet| fleet.site(&hub, &Invitation { until: until_second, ..fleet.invitation(0) }, |_| ());
    let (renewed, expiring) = (attached(site(&fleet)).await, start(site(&other)).await);
    let link = async || renewed.status().await.unwrap().broker.uplink.unwrap().link;
    let before = link().await;
    // The hub excludes all brokers whose invitations have expired together.
    refusal_of(&hub, expiring.peer_id()).await;
    within("the renewal", async { while is_expiring(&renewed).await {} }).await;
    assert_eq!(link().await, before);
}

#[tokio::test]
async fn both_ends_enforce_the_filters_of_a_renewal() {
    for keeps_local in [false, true] {
        let (fleet, dir) = (Fleet::new(), directory(&format!("other-rights-{keeps_local}")));
        hand_over(&fleet, &dir, &Invitation { publish: Some(filter("n < 0")), ..fleet.invitation(now()) });
        let hub = start(fleet.hub(|_| ()).data_dir(&dir)).await;
        let old = fleet.invitation(now() - 360 * DAY);
        let site = start(fleet.site(&hub, &old, |it| it.keep_forbidden_local = keeps_local)).await;
        let (above, below) = (client(&hub).await, device(&site).await);
        within("subscribe", above.subscribe("all", filter("n IS NOT NULL"))).await.unwrap();
        within("the renewal", async { while is_expiring(&site).await {} }).await;
        within("attach", site.joined(1)).await.unwrap();
        assert_eq!(within("publish", below.publish(event(1))).await.is_ok(), keeps_local);
        within("publish", below.publish(event(-1))).await.unwrap();
        assert_eq!(take(&above, 1).await, [-1]);
        assert_eq!(hub.status().await.unwrap().access.refused_publications, 0);
    }
}

#[tokio::test]
async fn a_revoked_site_is_not_given_a_later_invitation() {
    let (fleet, [at_hub, at_site]) = (Fleet::new(), ["revoked-hub", "revoked-site"].map(directory));
    let (hub, old) = (start(fleet.hub(|_| ()).data_dir(&at_hub)).await, fleet.invitation(now() - 2 * DAY));
    let revocation = revoke(&fleet.network, old.peer, now() - DAY).unwrap();
    let revocation = Event::builder().attribute(REVOCATION, revocation).build().unwrap();
    // The internal client that receives revocations may not have subscribed yet.
    while hub.revocations().is_empty() {
        within("publish", client(&hub).await.publish(revocation.clone())).await.unwrap();
    }
    hand_over(&fleet, &at_hub, &fleet.invitation(now()));
    let site = start(fleet.site(&hub, &old, |_| ()).data_dir(&at_site)).await;
    until(&site, "the refusal", |it| it.peers[0].last_error.as_ref().is_some_and(|it| it.contains("revoked"))).await;
    assert!(!at_site.join("renewed-invitation").exists());
}

#[tokio::test]
async fn a_hub_takes_its_own_renewal_at_its_next_start() {
    let (fleet, dir) = (Fleet::new(), directory("own-renewal"));
    let key = enroute_node::Keypair::generate_ed25519();
    let issued = |since| Invitation::new(&fleet.network, key.public().to_peer_id(), Default::default(), since, 30);
    let old = issued(now() - 20 * DAY).sign(&fleet.network).unwrap();
    for is_renewed in [false, true] {
        let hub = start(fleet.hub(|it| it.invitation = Some(old.clone())).keypair(key.clone()).data_dir(&dir)).await;
        assert_eq!(is_expiring(&hub).await, !is_renewed);
        hub.shutdown().await;
        hand_over(&fleet, &dir, &issued(now()));
    }
}

#[tokio::test]
async fn a_site_that_is_too_old_still_gets_its_renewal() {
    let fleet = Fleet::new();
    let dir = directory("old-site");
    let hub = start(fleet.hub(|_| ()).data_dir(&dir)).await;
    let encoded = |invitation: &Invitation| read_invitation(&invitation.sign(&fleet.network).unwrap()).unwrap().1;
    let mut site = RawPeer::connect(address(&hub)).await;
    let issued_at = |since| Invitation::new(&fleet.network, site.id, Invited::Leaf, since, 365);
    let renewal = issued_at(now());
    hand_over(&fleet, &dir, &renewal);

    let invitation = Some(encoded(&issued_at(now() - 300 * DAY)));
    let hello = of_release("0.1.5", Role::Leaf, Hello { invitation, ..hello_of(&site, BROKER_VERSIONS) });
    let mut control = site.open(BROKER_PROTOCOL, &encode_control(&ControlFrame::Hello(hello))).await;
    let frames = frames_to_the_end(&mut control, Traffic::Control).await;
    let Ok(ControlFrame::HelloRefused(refused)) = ControlFrame::decode(&frames[0]) else { panic!("{frames:?}") };
    assert_eq!(refused.code, RefusalCode::Version);
    assert_eq!(HelloRefused::renewal_in(&frames[0]), Some(encoded(&renewal)));
}
