//! The rights of leaf brokers in a closed network: rules, teams, rates and local events.

use crate::support::{
    Rules, address, client, directory, event, filter, now, number, plain, refusal_of, start, take, until, within,
};
use enroute_client_core::consumer::Consumer;
use enroute_node::{Client, Invitation, Invited, Keypair, LinkProfile, Mode, Node, NodeBuilder, Options, Settings};
use std::time::{Duration, Instant};

/// A network's key, and the key of a site.
pub(crate) struct Fleet {
    pub(crate) network: Keypair,
    site: Keypair,
}

impl Fleet {
    pub(crate) fn new() -> Fleet {
        Fleet { network: Keypair::generate_ed25519(), site: Keypair::generate_ed25519() }
    }

    pub(crate) fn with_other_site(&self) -> Fleet {
        Fleet { network: self.network.clone(), site: Keypair::generate_ed25519() }
    }

    /// The site's invitation, for the team `sites` and the events with `n > 0`.
    pub(crate) fn invitation(&self, since: u64) -> Invitation {
        let mut invitation = Invitation::new(&self.network, self.site.public().to_peer_id(), Invited::Leaf, since, 365);
        invitation.team = Some("sites".into());
        (invitation.publish, invitation.subscribe) = (Some(filter("n > 0")), Some(filter("n > 0")));
        invitation
    }

    pub(crate) fn hub(&self, configure: impl FnOnce(&mut Settings)) -> NodeBuilder {
        let key = Keypair::generate_ed25519();
        let invitation = Invitation::new(&self.network, key.public().to_peer_id(), Invited::Core, now(), 365);
        plain().keypair(key).settings(self.settings(&invitation, configure))
    }

    pub(crate) fn site(
        &self,
        hub: &Node,
        invitation: &Invitation,
        configure: impl FnOnce(&mut Settings),
    ) -> NodeBuilder {
        Node::builder().keypair(self.site.clone()).leaf([address(hub)]).settings(self.settings(invitation, configure))
    }

    fn settings(&self, invitation: &Invitation, configure: impl FnOnce(&mut Settings)) -> Settings {
        let mut settings = Settings::default();
        settings.invitation = Some(invitation.sign(&self.network).unwrap());
        configure(&mut settings);
        settings
    }
}

pub(crate) async fn attached(site: NodeBuilder) -> Node {
    let site = start(site).await;
    within("attach", site.joined(1)).await.unwrap();
    site
}

/// A client to which the access rules and the broker's invitation apply.
pub(crate) async fn device(node: &Node) -> Client {
    within("connect", node.client_for(None, Options::default())).await.unwrap()
}

fn rule(who: &str, more: &str) -> String {
    format!("[[access.rule]]\nname = 'sites'\nwho = ['{who}']\npublish = 'TRUE'\nsubscribe = 'TRUE'\n{more}")
}

async fn durable(node: &Node, name: &str, text: &str) -> Consumer {
    within("subscribe", client(node).await.consumer(filter(text)).durable(name).into_future()).await.unwrap()
}

async fn consume(consumer: &mut Consumer, count: usize) -> Vec<i64> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        numbers.push(number(within("an event", consumer.next()).await.unwrap().unwrap().event()));
    }
    numbers
}

async fn publish(node: &Node, mode: Mode, numbers: impl IntoIterator<Item = i64>) {
    let client = client(node).await;
    for n in numbers {
        within("publish", client.publish_as(mode, event(n))).await.unwrap();
    }
}

#[tokio::test]
async fn the_backlogs_of_a_leaf_without_rights_wait_until_it_has_them() {
    let (fleet, rules) = (Fleet::new(), Rules::new(&rule("*", "")));
    let hub = start(rules.apply_to(fleet.hub(|_| ())).data_dir(directory("waits-hub"))).await;
    let site = attached(fleet.site(&hub, &fleet.invitation(now()), |_| ()).data_dir(directory("waits-site"))).await;
    let (mut readings, mut commands) =
        (durable(&hub, "readings", "n < 10").await, durable(&site, "commands", "n > 10").await);
    for (round, without_rights) in [(0, rule("user:ann", "")), (1, rule("*", "").replace("TRUE", "n < 0"))] {
        rules.set(&without_rights);
        hub.reload_access().unwrap();
        publish(&site, Mode::Durable, [1 + round, 5]).await;
        publish(&hub, Mode::Durable, [11 + round, 15]).await;
        let reason = ["no access rule lists it", "permit no event"][round as usize];
        until(&hub, reason, |it| it.broker.leaves.is_empty() && it.refused.iter().any(|it| it.reason.contains(reason)))
            .await;
        rules.set(&rule("*", ""));
        hub.reload_access().unwrap();
        assert_eq!(
            [consume(&mut readings, 2).await, consume(&mut commands, 2).await],
            [[1 + round, 5], [11 + round, 15]]
        );
    }
}

#[tokio::test]
async fn a_frame_that_several_replays_share_brings_a_leaf_no_event_that_it_may_not_read() {
    let fleet = Fleet::new();
    let rules = Rules::new(&rule("*", "").replace("subscribe = 'TRUE'", "subscribe = 'n < 10'"));
    let hub = start(rules.apply_to(fleet.hub(|_| ())).data_dir(directory("shares-hub"))).await;
    let site = attached(fleet.site(&hub, &fleet.invitation(now()), |_| ()).data_dir(directory("shares-site"))).await;
    let mut readers = vec![durable(&site, "all", "n > 0").await];
    for _ in 0..3 {
        let replay = client(&site).await.consumer(filter("n > 0")).since(Duration::from_secs(60));
        readers.push(within("replay", replay.into_future()).await.unwrap());
    }
    // The first round makes all readers live, so the second shares every frame.
    for round in [[1, 11, 2], [3, 12, 4]] {
        publish(&hub, Mode::Durable, round).await;
        for reader in &mut readers {
            assert_eq!(consume(reader, 2).await, [round[0], round[2]]);
        }
    }
}

#[tokio::test]
async fn a_team_applies_to_a_leaf_only_with_the_option() {
    let (fleet, rules) = (Fleet::new(), Rules::new(&rule("team:sites", "")));
    let hub = start(rules.apply_to(fleet.hub(|_| ()))).await;
    let site = start(fleet.site(&hub, &fleet.invitation(now()), |it| it.link_profile = LinkProfile::Metered)).await;
    let refused = refusal_of(&hub, site.peer_id()).await.refused;
    assert!(refused[0].reason.ends_with("set `leaf_teams_and_rates = true` at its parent"), "{refused:?}");

    let hub = start(rules.apply_to(fleet.hub(|it| it.leaf_teams_and_rates = true))).await;
    let (site, reader) = (attached(fleet.site(&hub, &fleet.invitation(now()), |_| ())).await, client(&hub).await);
    within("subscribe", reader.subscribe("all", filter("n IS NOT NULL"))).await.unwrap();
    publish(&site, Mode::BestEffort, [-1, 1]).await;
    assert_eq!(take(&reader, 1).await, [1], "the invitation still applies");
}

#[tokio::test]
async fn a_rate_paces_a_leaf_and_loses_nothing() {
    let (fleet, rules) = (Fleet::new(), Rules::new(&rule("*", "limits = { events_per_second = 50 }")));
    let hub = start(rules.apply_to(fleet.hub(|it| it.leaf_teams_and_rates = true))).await;
    let (site, reader) = (attached(fleet.site(&hub, &fleet.invitation(now()), |_| ())).await, client(&hub).await);
    within("subscribe", reader.subscribe("all", filter("n > 0"))).await.unwrap();
    let began = Instant::now();
    publish(&site, Mode::Reliable, 1..=151).await;
    assert_eq!(take(&reader, 151).await, Vec::from_iter(1..=151));
    // The burst and the last batch have at most 50 events each. A slow machine only makes it take longer.
    assert!(began.elapsed().as_secs() >= 1);
}

#[tokio::test]
async fn an_embedded_publisher_is_warned_of_events_that_cannot_leave() {
    let fleet = Fleet::new();
    let hub = start(fleet.hub(|_| ())).await;
    let site = start(fleet.site(&hub, &fleet.invitation(now()), |_| ())).await;
    let own = client(&site).await;
    assert!(own.confinement_warning(&event(-1)).unwrap().ends_with("only events with n > 0"));
    assert_eq!([own.confinement_warning(&event(1)), client(&hub).await.confinement_warning(&event(-1))], [None, None]);
    assert!(within("publish", device(&site).await.publish(event(-1))).await.is_err());
}

#[tokio::test]
async fn a_site_that_keeps_forbidden_events_local_accepts_them_and_uploads_none() {
    let fleet = Fleet::new();
    let hub = start(fleet.hub(|_| ())).await;
    let site = fleet.site(&hub, &fleet.invitation(now()), |it| it.keep_forbidden_local = true);
    let site = attached(site.data_dir(directory("keeps-local"))).await;
    let (above, below) = (client(&hub).await, device(&site).await);
    for client in [&above, &below] {
        within("subscribe", client.subscribe("all", filter("n IS NOT NULL"))).await.unwrap();
    }
    for mode in [Mode::BestEffort, Mode::Reliable, Mode::Durable] {
        for n in [-1, 1] {
            within("publish", below.publish_as(mode, event(n))).await.unwrap();
        }
        assert_eq!((take(&below, 2).await, take(&above, 1).await), (vec![-1, 1], vec![1]));
    }
    publish(&hub, Mode::Reliable, [-2, 2]).await;
    assert_eq!(take(&below, 1).await, [2]);
    assert_eq!(hub.status().await.unwrap().access.refused_publications, 0);
    assert_eq!(client(&site).await.confinement_warning(&event(-1)), None);

    let mut settings = Settings::default();
    settings.keep_forbidden_local = true;
    for (builder, missing) in [(plain(), "set `leaf`"), (plain().leaf([address(&hub)]), "set `invitation`")] {
        let error = within("start", builder.settings(settings.clone()).start()).await.unwrap_err();
        assert!(error.to_string().contains(missing), "{error}");
    }
}
