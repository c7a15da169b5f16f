//! Closed networks: restarts, revocations, expiry, and the invitations of clients.

use crate::support::{
    address, can_reach, client, directory, event, filter, now, plain, start, take, until, within, without_peer_id,
};
use enroute_client::{Builder, Client, ClientError};
use enroute_node::{
    Event, Interested, Invitation, Invited, Keypair, Node, NodeBuilder, NodeError, NodeStatus, PeerId, REVOCATION,
    Settings, revoke,
};
use std::path::Path;
use std::time::Duration;

fn id(key: &Keypair) -> PeerId {
    key.public().to_peer_id()
}

fn keys<const N: usize>() -> [Keypair; N] {
    [(); N].map(|()| Keypair::generate_ed25519())
}

fn invite(network: &Keypair, key: &Keypair, days: u32) -> Invitation {
    Invitation::new(network, id(key), Invited::Core, now(), days)
}

fn invited(network: &Keypair, invitation: &Invitation) -> Settings {
    let mut settings = Settings::default();
    settings.invitation = Some(invitation.sign(network).unwrap());
    settings
}

fn member(network: &Keypair, key: &Keypair) -> NodeBuilder {
    plain().keypair(key.clone()).settings(invited(network, &invite(network, key, 365)))
}

async fn publish_revocation(node: &Node, network: &Keypair, peer: PeerId) -> Result<(), ClientError> {
    let event = Event::builder().attribute(REVOCATION, revoke(network, peer, now()).unwrap()).build().unwrap();
    within("publish", client(node).await.publish(event)).await.map(drop)
}

async fn refuses(node: &Node, reason: &str) {
    until(node, reason, |status| status.refused.iter().any(|refused| refused.reason.contains(reason))).await;
}

async fn has_revocations(node: &Node, count: usize) {
    until(node, "revocations", |_| node.revocations().len() == count).await;
}

async fn connect(node: &Node, key: &Keypair, invitation: Option<&str>) -> Result<Client, ClientError> {
    let builder = Builder::new(address(node)).keypair(key.clone());
    within("connect", invitation.into_iter().fold(builder, Builder::invitation).connect()).await
}

async fn stays_closed_until_opened(closed: NodeBuilder, dir: &Path, reason: &str) {
    start(closed.data_dir(dir)).await.shutdown().await;
    let node = start(plain().data_dir(dir)).await;
    let outsider = start(plain().peer(address(&node))).await;
    refuses(&node, reason).await;
    node.shutdown().await;

    let mut open = Settings::default();
    open.open_network = true;
    start(plain().data_dir(dir).settings(open)).await.shutdown().await;
    let node = start(plain().data_dir(dir).peer(address(&outsider))).await;
    can_reach(&node, &[&outsider]).await;
}

#[tokio::test]
async fn a_closed_broker_stays_closed_until_it_is_opened() {
    let [network, key] = keys();
    stays_closed_until_opened(member(&network, &key), &directory("stays-invited"), "no invitation").await;
    stays_closed_until_opened(plain().allow(PeerId::random()), &directory("stays-listed"), "allow-list").await;
}

#[tokio::test]
async fn a_damaged_file_neither_opens_a_broker_nor_lifts_a_revocation() {
    let [network, key] = keys();
    for file in ["membership", "revocations"] {
        let dir = directory(&format!("damaged-{file}"));
        start(member(&network, &key).data_dir(&dir)).await.shutdown().await;
        std::fs::write(dir.join(file), "eyJuZXR3").unwrap();
        let error = within("start", plain().data_dir(&dir).start()).await.unwrap_err();
        assert!(matches!(&error, NodeError::Damaged { path, .. } if path.ends_with(file)), "{error}");
    }
}

#[tokio::test]
async fn a_revocation_cuts_off_a_configured_peer() {
    let [network, a, b] = keys();
    let a = start(member(&network, &a)).await;
    let b = start(member(&network, &b).peer(address(&a))).await;
    can_reach(&b, &[&a]).await;
    publish_revocation(&b, &network, a.peer_id()).await.unwrap();
    refuses(&b, "is revoked").await;
    until(&b, "no link", |status| status.broker.links.is_empty()).await;
    let listed = within("list", client(&b).await.revocations()).await.unwrap();
    assert_eq!(listed.iter().map(|it| it.peer.clone()).collect::<Vec<_>>(), [a.peer_id().to_string()]);
}

#[tokio::test]
async fn a_hub_that_has_missed_its_revocation_gets_it_with_a_refusal_and_loses_its_leaf() {
    for has_dialled in [true, false] {
        let [network, revoked, other, leaf] = keys();
        let revoked = start(member(&network, &revoked)).await;
        let other = start(member(&network, &other)).await;
        let _leaf = start(member(&network, &leaf).leaf([address(&revoked), address(&other)])).await;
        until(&revoked, "its leaf", |status| !status.broker.leaves.is_empty()).await;
        publish_revocation(&other, &network, revoked.peer_id()).await.unwrap();
        has_revocations(&other, 1).await;
        let [from, to] = if has_dialled { [&revoked, &other] } else { [&other, &revoked] };
        from.connect(address(to)).await.unwrap();
        has_revocations(&revoked, 1).await;
        until(&other, "the leaf", |status| !status.broker.leaves.is_empty()).await;
    }
}

#[tokio::test]
async fn a_new_link_spreads_revocations_through_both_sides() {
    let [network, a, b, c, d] = keys();
    let (a, c) = (start(member(&network, &a)).await, start(member(&network, &c)).await);
    let b = start(member(&network, &b).peer(address(&a))).await;
    let leaf = start(member(&network, &d).leaf([address(&c)])).await;
    can_reach(&a, &[&b]).await;
    within("attached", leaf.joined(1)).await.unwrap();
    // More than fit one event of the exchange.
    for _ in 0..101 {
        publish_revocation(&a, &network, PeerId::random()).await.unwrap();
    }
    publish_revocation(&leaf, &network, PeerId::random()).await.unwrap();
    has_revocations(&b, 101).await;
    has_revocations(&c, 1).await;
    b.connect(address(&c)).await.unwrap();
    for node in [&a, &b, &c, &leaf] {
        has_revocations(node, 102).await;
    }
}

/// Asks for the list as a broker does, and counts the revocations in the reply.
async fn download(client: &Client, digest: Option<&str>) -> usize {
    let mut request = Event::builder().attribute("enroute.revocations", true);
    if let Some(digest) = digest {
        request = request.attribute("enroute.revocations_digest", digest);
    }
    let request = request.build().unwrap();
    // A broker answers only once it has finished its own request.
    let reply = within("the list", async {
        loop {
            if let Ok(reply) = client.request(request.clone(), Duration::from_secs(10)).await {
                return reply;
            }
        }
    });
    std::str::from_utf8(&reply.await.payload()).unwrap().lines().count()
}

#[tokio::test]
async fn a_revocation_that_is_published_at_the_start_takes_effect() {
    for _ in 0..20 {
        let [network, hub] = keys();
        let hub = start(member(&network, &hub)).await;
        publish_revocation(&hub, &network, PeerId::random()).await.unwrap();
        has_revocations(&hub, 1).await;
    }
}

#[tokio::test]
async fn a_site_that_has_all_revocations_downloads_none() {
    let [network, hub, other, site] = keys();
    let hub = start(member(&network, &hub)).await;
    let dir = directory("has-all-revocations");
    let site = || member(&network, &site).leaf([address(&hub)]).data_dir(&dir);
    let first_run = start(site()).await;
    publish_revocation(&hub, &network, PeerId::random()).await.unwrap();
    for node in [&hub, &first_run] {
        has_revocations(node, 1).await;
    }
    first_run.shutdown().await;
    // A hub answers only after it has met another core broker.
    let other = start(member(&network, &other).peer(address(&hub))).await;
    within("joined", hub.joined(1)).await.unwrap();
    other.shutdown().await;
    let asker = client(&hub).await;
    assert_eq!(download(&asker, None).await, 1, "a request without a digest gets the whole list");

    let observer = client(&hub).await;
    let requests = filter("enroute.revocations IS NOT NULL");
    within("subscribe", observer.subscribe("requests", requests)).await.unwrap();
    let second_run = start(site()).await;
    let request = within("the site's request", observer.next()).await.unwrap().event;
    second_run.shutdown().await;
    let digest = request.get("enroute.revocations_digest").and_then(|digest| digest.as_str());
    assert_eq!(download(&asker, digest).await, 0);

    publish_revocation(&hub, &network, PeerId::random()).await.unwrap();
    has_revocations(&hub, 2).await;
    assert_eq!(download(&asker, digest).await, 2);
}

#[tokio::test]
async fn advertisements_covering_and_quenching_prune_in_a_closed_network() {
    let [network, oslo, bergen, site] = keys();
    let oslo = start(member(&network, &oslo)).await;
    let bergen = start(member(&network, &bergen).peer(address(&oslo))).await;
    let site = start(member(&network, &site).leaf([address(&bergen)])).await;
    can_reach(&oslo, &[&bergen]).await;
    within("attached", site.joined(1)).await.unwrap();
    // A broker that passes a revocation on has advertised them.
    publish_revocation(&oslo, &network, PeerId::random()).await.unwrap();
    has_revocations(&site, 1).await;
    let readers = client(&oslo).await;
    for n in 0..50 {
        for text in [format!("city = 'Oslo' AND n = {n}"), format!("city = 'Bergen' AND n > {n}")] {
            within("subscribe", readers.subscribe(&text, filter(&text))).await.unwrap();
        }
    }
    let held = |status: &NodeStatus| status.broker.brokers.iter().map(|it| it.interest).sum::<u64>();
    until(&bergen, "the filters in advance", |status| held(status) > 50).await;

    let sensor = within("advertise", site.advertise(filter("city = 'Bergen'"))).await.unwrap();
    until(&bergen, "pruned filters", |status| held(status) < 10 && status.broker.leaves[0].told < 10).await;
    let reading = |n: i64| Event::builder().attribute("city", "Bergen").attribute("n", n).build().unwrap();
    within("publish", sensor.publish(reading(1))).await.unwrap();
    assert_eq!(take(&readers, 1).await, [1]);
    assert_eq!(within("an answer", site.interested(&reading(0))).await, Interested::No);
    publish_revocation(&oslo, &network, PeerId::random()).await.unwrap();
    has_revocations(&site, 2).await;
}

#[tokio::test]
async fn a_revocation_that_would_have_no_effect_is_refused() {
    let [network, other, key] = keys();
    for (builder, reason) in [(member(&network, &key), "belongs to network"), (plain(), "not in a closed network")] {
        let refused = publish_revocation(&start(builder).await, &other, PeerId::random()).await.unwrap_err();
        assert!(refused.to_string().contains(reason), "{refused}");
    }
}

#[tokio::test]
async fn an_invitation_that_expires_soon_degrades_the_broker() {
    let [network, key] = keys();
    for (days, is_degraded) in [(13, true), (15, false)] {
        let node = start(plain().keypair(key.clone()).settings(invited(&network, &invite(&network, &key, days)))).await;
        let problems = node.status_ext().await.unwrap().problems;
        assert_eq!(problems.iter().any(|problem| problem.kind == "invitation_expiring"), is_degraded, "{days} days");
    }
}

#[tokio::test]
async fn clients_need_an_invitation_if_required_and_keep_to_its_filters() {
    let [network, hub, key] = keys();
    let mut settings = invited(&network, &invite(&network, &hub, 365));
    settings.require_client_invitation = Some(true);
    let hub = start(plain().keypair(hub).settings(settings)).await;
    let refused = connect(&hub, &key, None).await.unwrap_err();
    assert!(refused.to_string().contains("requires an invitation"), "{refused}");

    let mut invitation = invite(&network, &key, 365);
    (invitation.publish, invitation.subscribe) = (Some(filter("n > 0")), Some(filter("n < 10")));
    let north = connect(&hub, &key, Some(&invitation.sign(&network).unwrap())).await.unwrap();
    assert!(within("subscribe", north.subscribe("all", filter("TRUE"))).await.is_err());
    assert!(within("publish", north.publish(event(0))).await.is_err());
    within("subscribe", north.subscribe("some", filter("n < 10"))).await.unwrap();
    within("publish", north.publish(event(1))).await.unwrap();
    assert_eq!(take(&north, 1).await, [1]);
}

#[tokio::test]
async fn brokers_link_at_every_step_of_a_network_key_rotation() {
    let [old, new, a, b] = keys();
    let steps = [(&old, None), (&old, Some(&new)), (&new, Some(&old)), (&new, None)];
    let at_step = |step: usize, key: &Keypair, dir: &Path| {
        let (network, trusted) = steps[step];
        let mut settings = invited(network, &invite(network, key, 365));
        settings.trusted_networks = trusted.into_iter().map(id).collect();
        plain().keypair(key.clone()).data_dir(dir).settings(settings)
    };
    let dirs = ["rotation-a", "rotation-b"].map(directory);
    for step in 1..steps.len() {
        let ahead = start(at_step(step, &a, &dirs[0])).await;
        // Without the peer id in the address, the peer needs an invitation.
        let address = without_peer_id(&address(&ahead));
        let behind = start(at_step(step - 1, &b, &dirs[1]).peer(address)).await;
        can_reach(&behind, &[&ahead]).await;
        ahead.shutdown().await;
        behind.shutdown().await;
    }
}

#[tokio::test]
async fn a_refusal_names_the_invitation_that_was_found_beside_the_key() {
    let [network, other, hub, key] = keys();
    let hub = start(member(&network, &hub)).await;
    let foreign = invite(&other, &key, 365).sign(&other).unwrap();
    let dir = directory("beside-the-key");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("identity.key"), key.to_protobuf_encoding().unwrap()).unwrap();
    std::fs::write(dir.join("identity.invitation"), &foreign).unwrap();
    let by_default = Builder::new(address(&hub)).identity(&dir).unwrap();
    for (builder, names_file) in [(by_default.clone(), true), (by_default.invitation(foreign), false)] {
        let refused = within("connect", builder.connect()).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("not to {}", id(&network))), "{refused}");
        assert_eq!(refused.contains("identity.invitation"), names_file, "{refused}");
    }
}
