//! `enroute invite`: signs an invitation. A peer that the records know keeps all terms that the options do not change.

use super::records::{self, Issued};
use super::{DAY, NetworkKey, await_next_second, load_or_create_key, warn_if_unrecorded};
use crate::clock::unix_seconds;
use crate::commands::{config, replicas};
use crate::failure::{Context, Failure};
use crate::filter_text;
use crate::output::{print, tell};
use crate::table::printable;
use crate::values;
use clap::{Args, ValueEnum};
use enroute_node::{Filter, Invitation, Invited, Keypair, PeerId};
use std::path::PathBuf;

const DEFAULT_DAYS: u32 = 365;
/// The value of a right that has no filter.
const UNRESTRICTED: &str = "*";

#[derive(Args)]
pub(crate) struct Options {
    /// The peer id to invite, as `enroute key` prints it
    #[arg(long, value_name = "PEER_ID", value_parser = values::peer_id, required_unless_present_any = ["data_dir", "replicas"])]
    peer: Option<PeerId>,
    /// Invite the key in this data directory, creating the directory and the key if needed
    #[arg(long, value_name = "DIR", conflicts_with = "peer")]
    data_dir: Option<PathBuf>,
    /// Invite the replicated broker that this file from `enroute replicas new` describes
    #[arg(long, value_name = "FILE", conflicts_with_all = ["peer", "data_dir"])]
    replicas: Option<PathBuf>,
    #[command(flatten)]
    terms: Terms,
    /// Write the invitation to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

/// The options that say what an invitation grants.
#[derive(Args, Default)]
struct Terms {
    /// The role to grant [default: as before, or core]
    #[arg(long, value_name = "ROLE")]
    role: Option<Role>,
    /// The team of a client or leaf broker, which access rules match as team:NAME [default: as before, or none]
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    team: Option<String>,
    /// Take the peer out of its team
    #[arg(long, conflicts_with = "team")]
    no_team: bool,
    /// Days until the invitation expires [default: as many as before, or 365]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
    /// Let the holder publish only matching events, or all with "*". For a broker, this includes its clients and leaf
    /// brokers. Needs --subscribe, unless the peer has such a filter already
    #[arg(long, value_name = "FILTER")]
    publish: Option<String>,
    /// Let the holder receive only matching events, or all with "*". For a broker, this includes its clients and leaf
    /// brokers. Needs --publish, unless the peer has such a filter already
    #[arg(long, value_name = "FILTER")]
    subscribe: Option<String>,
}

/// See [`Invited`].
#[derive(Clone, Copy, ValueEnum)]
enum Role {
    /// A core broker or a leaf broker
    Core,
    /// A leaf broker only
    Leaf,
    /// A client
    Client,
}

impl From<Role> for Invited {
    fn from(role: Role) -> Invited {
        match role {
            Role::Core => Invited::Core,
            Role::Leaf => Invited::Leaf,
            Role::Client => Invited::Client,
        }
    }
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let key = options.key.read()?;
    let peer = options.peer()?;
    let mut known = records::invitations(&options.key.dir)?;
    known.retain(|issued| issued.invitation.peer == peer);
    let earlier = options.terms.earlier(&known)?;
    if earlier.is_some_and(|earlier| earlier.since == unix_seconds()) {
        await_next_second();
    }
    let invitation = options.terms.invitation(&key, peer, earlier, unix_seconds())?;
    let line = invitation.sign(&key).map_err(Failure::new)?;
    warn_if_unrecorded(records::add_invitation(&options.key.dir, &line, None), "will not know this invitation");
    tell(describe(&invitation));
    for warning in config::invitation_warnings(&invitation) {
        tell(format_args!("warning: {warning}"));
    }
    if earlier.is_some_and(|earlier| earlier.since > invitation.since) {
        tell(
            "warning: this does not replace the peer's other invitation, which was issued in the future: check the clock",
        );
    }
    match &options.output {
        Some(file) => std::fs::write(file, line + "\n").context(format!("cannot write {}", file.display())),
        None => print(line),
    }
}

impl Options {
    fn peer(&self) -> Result<PeerId, Failure> {
        match (&self.peer, &self.data_dir, &self.replicas) {
            (Some(peer), ..) => Ok(*peer),
            (_, Some(dir), _) => Ok(load_or_create_key(dir)?.public().to_peer_id()),
            (.., Some(file)) => replicas::peer_id(file),
            (None, None, None) => Err(Failure::usage("--peer, --data-dir or --replicas is required")),
        }
    }
}

impl Terms {
    /// Chooses the invitation whose terms are kept. A key that serves both a broker and a client has two.
    fn earlier<'a>(&self, known: &'a [Issued]) -> Result<Option<&'a Invitation>, Failure> {
        let [one, other] = known else { return Ok(known.first().map(|only| &only.invitation)) };
        let is_one = match self.role.map(Invited::from) {
            Some(role) => (role == Invited::Client) == (one.invitation.role == Invited::Client),
            None if one.is_revoked != other.is_revoked => other.is_revoked,
            None => {
                let broker = if one.invitation.role == Invited::Client { other } else { one };
                let role = role_name(broker.invitation.role);
                return Err(Failure::usage("this peer is invited both as a broker and as a client")
                    .hint(format!("add --role {role} for the broker, or --role client")));
            }
        };
        Ok(Some(if is_one { &one.invitation } else { &other.invitation }))
    }

    fn invitation(
        &self,
        key: &Keypair,
        peer: PeerId,
        earlier: Option<&Invitation>,
        now: u64,
    ) -> Result<Invitation, Failure> {
        let new = Invitation::new(key, peer, Invited::Core, now, DEFAULT_DAYS);
        let earlier = earlier.unwrap_or(&new);
        let length = self.days.map_or(earlier.until.saturating_sub(earlier.since), |days| u64::from(days) * DAY);
        Ok(Invitation {
            network: new.network,
            peer,
            role: self.role.map_or(earlier.role, Invited::from),
            team: self.team.clone().or_else(|| earlier.team.clone()).filter(|_| !self.no_team),
            since: now,
            until: now.saturating_add(length),
            publish: self.right("publish", self.publish.as_deref(), earlier.publish.as_ref())?,
            subscribe: self.right("subscribe", self.subscribe.as_deref(), earlier.subscribe.as_ref())?,
        })
    }

    /// The filter of one right. A command that gives only the other right reads as a restriction, so it must not leave
    /// this one unrestricted.
    fn right(&self, name: &str, given: Option<&str>, earlier: Option<&Filter>) -> Result<Option<Filter>, Failure> {
        let keeps_both = self.publish.is_none() && self.subscribe.is_none();
        let unrestricted = match (given, earlier) {
            (Some(UNRESTRICTED), _) => return Ok(None),
            (Some(text), _) => return filter_text::parse(text).map(Some),
            (None, _) if keeps_both => return Ok(earlier.cloned()),
            (None, Some(filter)) if *filter != Filter::always() => return Ok(Some(filter.clone())),
            (None, Some(_)) => "TRUE",
            (None, None) => UNRESTRICTED,
        };
        Err(Failure::usage(format!("only one of the two rights is given, and the holder could {name} without limit"))
            .hint(format!(
                "give that right a filter too, such as FALSE for no events, or leave it unrestricted by adding \
                 --{name} \"{unrestricted}\""
            )))
    }
}

fn role_name(role: Invited) -> &'static str {
    match role {
        Invited::Core => "core",
        Invited::Leaf => "leaf",
        Invited::Client => "client",
    }
}

/// Lists the terms, because some of them may not be on the command line.
fn describe(invitation: &Invitation) -> String {
    let right = |filter: &Option<Filter>| {
        filter.as_ref().map_or_else(|| UNRESTRICTED.to_owned(), |filter| printable(&format!("{filter:#}")))
    };
    let days = (invitation.until - invitation.since).div_ceil(DAY);
    let plural = if days == 1 { "" } else { "s" };
    let team = invitation.team.as_deref().map_or_else(|| "no team".to_owned(), |it| format!("team {}", printable(it)));
    format!(
        "invited {} for {days} day{plural}: role {}, {team}\n  publish:   {}\n  subscribe: {}",
        invitation.peer,
        role_name(invitation.role),
        right(&invitation.publish),
        right(&invitation.subscribe)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000 * DAY;

    fn filter(text: &str) -> Option<Filter> {
        (text != UNRESTRICTED).then(|| text.parse().unwrap())
    }

    fn site(key: &Keypair, publish: &str, subscribe: &str) -> Invitation {
        let new = Invitation::new(key, PeerId::random(), Invited::Leaf, 0, 30);
        Invitation { team: Some("sites".into()), publish: filter(publish), subscribe: filter(subscribe), ..new }
    }

    fn rights(publish: Option<&str>, subscribe: Option<&str>) -> Terms {
        Terms { publish: publish.map(Into::into), subscribe: subscribe.map(Into::into), ..Terms::default() }
    }

    #[test]
    fn a_known_peer_keeps_what_is_not_given() {
        let key = Keypair::generate_ed25519();
        let earlier = site(&key, "n = 1", "n = 2");
        let same = || Invitation { since: NOW, until: NOW + 30 * DAY, ..earlier.clone() };
        for (terms, expected) in [
            (Terms::default(), same()),
            (rights(None, Some("n = 3")), Invitation { subscribe: filter("n = 3"), ..same() }),
            (rights(Some("*"), None), Invitation { publish: None, ..same() }),
            (rights(Some("*"), Some("*")), Invitation { publish: None, subscribe: None, ..same() }),
            (Terms { role: Some(Role::Core), ..Terms::default() }, Invitation { role: Invited::Core, ..same() }),
            (Terms { team: Some("a".into()), ..Terms::default() }, Invitation { team: Some("a".into()), ..same() }),
            (Terms { no_team: true, ..Terms::default() }, Invitation { team: None, ..same() }),
            (Terms { days: Some(2), ..Terms::default() }, Invitation { until: NOW + 2 * DAY, ..same() }),
        ] {
            assert_eq!(terms.invitation(&key, earlier.peer, Some(&earlier), NOW).unwrap(), expected);
        }
    }

    #[test]
    fn an_unrestricted_right_is_never_implied_beside_a_filter() {
        let key = Keypair::generate_ed25519();
        let invite =
            |terms: Terms, earlier: Option<&Invitation>| terms.invitation(&key, PeerId::random(), earlier, NOW);
        let open = site(&key, "*", "n = 2");
        let everything = site(&key, "n = 1", "TRUE");
        for (terms, earlier, option) in [
            (rights(None, Some("n = 3")), None, r#"--publish "*""#),
            (rights(Some("n = 3"), None), None, r#"--subscribe "*""#),
            (rights(None, Some("n = 3")), Some(&open), r#"--publish "*""#),
            (rights(Some("n = 3"), None), Some(&everything), r#"--subscribe "TRUE""#),
        ] {
            assert!(invite(terms, earlier).unwrap_err().text().ends_with(option), "{option}");
        }
        let unchanged = invite(Terms::default(), Some(&open)).unwrap();
        assert_eq!([unchanged.publish, unchanged.subscribe], [None, filter("n = 2")]);
        let new = invite(Terms::default(), None).unwrap();
        assert_eq!(new, Invitation::new(&key, new.peer, Invited::Core, NOW, 365));
    }

    #[test]
    fn the_role_chooses_between_the_two_invitations_of_a_key() {
        let leaf = site(&Keypair::generate_ed25519(), "n = 1", "n = 2");
        let issued =
            |role, is_revoked| Issued { invitation: Invitation { role, ..leaf.clone() }, name: None, is_revoked };
        let chosen = |role, known: &[Issued]| {
            let terms = Terms { role, ..Terms::default() };
            terms.earlier(known).map(|earlier| earlier.unwrap().role).ok()
        };
        let both = [issued(Invited::Client, false), issued(Invited::Leaf, false)];
        assert_eq!(chosen(Some(Role::Core), &both), Some(Invited::Leaf));
        assert_eq!(chosen(Some(Role::Client), &both), Some(Invited::Client));
        assert_eq!(chosen(None, &both), None);
        assert_eq!(chosen(None, &[issued(Invited::Client, true), issued(Invited::Leaf, false)]), Some(Invited::Leaf));
        assert_eq!(chosen(Some(Role::Client), &[issued(Invited::Leaf, true)]), Some(Invited::Leaf));
    }
}
