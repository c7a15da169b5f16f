//! `enroute fleet update`: signs new rights and lists of hubs for many sites. Whatever is not given stays as it is.

use super::{Fleet, SITES_TEAM, list, regions, site_regions};
use crate::clock::{since_epoch, unix_seconds};
use crate::commands::network::records::{self, Issued};
use crate::commands::network::renew::{check, is_named, label, renew};
use crate::commands::network::{NetworkKey, await_next_second};
use crate::failure::Failure;
use crate::filter_text::{self, Parameters};
use crate::output::{Output, tell};
use crate::table::{counted, printable};
use crate::values;
use clap::{ArgGroup, Args};
use enroute_covering::filter_covers;
use enroute_node::{Filter, HubList, Invitation, Invited, Keypair, Multiaddr};
use enroute_types::BrokerId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Args)]
#[command(group(ArgGroup::new("sites").required(true).args(["names", "from", "all"])))]
#[command(group(ArgGroup::new("changes").required(true).multiple(true).args(["publish", "subscribe", "region", "balance", "hubs"])))]
pub(crate) struct Options {
    /// The name or peer id of each site
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Read the names from this file, or from standard input for -
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Change all sites that are not revoked. The leaves of the backend get only new hubs
    #[arg(long)]
    all: bool,
    /// The events that may leave a site. The parameter :site is its name
    #[arg(long, value_name = "FILTER")]
    publish: Option<String>,
    /// The events that a site may receive. The parameter :site is its name
    #[arg(long, value_name = "FILTER")]
    subscribe: Option<String>,
    /// Accept a narrower --publish, which turns the events that wait at a site and no longer match into a gap
    #[arg(long, requires = "publish")]
    force: bool,
    /// Move the sites to this region, and spread them over its hubs
    #[arg(long, value_name = "NAME", value_parser = regions::name, conflicts_with_all = ["balance", "hubs"])]
    region: Option<String>,
    /// Spread the sites over the present hubs of their regions, or over all hubs
    #[arg(long, conflicts_with = "hubs")]
    balance: bool,
    /// Let the sites dial these addresses instead, in this order
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',', value_parser = |text: &str| values::address(text.trim()))]
    hubs: Vec<Multiaddr>,
    #[command(flatten)]
    key: NetworkKey,
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let (dir, key) = (options.key.dir(), options.key.read()?);
    let issued = records::invitations(dir)?;
    let sites = options.select(&issued)?;
    // Everything is signed before anything is recorded or printed, so a failure changes nothing.
    let lists = options.sign_lists(&sites, &key)?;
    let invitations = options.sign_invitations(&sites, &key)?;
    if !invitations.is_empty() {
        records::add_invitation(dir, &invitations.join("\n"), None)?;
    }
    if let Some(region) = &options.region {
        site_regions::add(dir, sites.iter().map(|it| it.invitation.peer), Some(region))?;
    }
    let mut output = Output::new();
    invitations.iter().chain(&lists).try_for_each(|line| output.line(line))?;
    output.flush()?;
    let orders = counted((invitations.len() + lists.len()) as u64, "order", "orders");
    tell(format_args!("signed {orders}: hand them to any hub with `enroute fleet apply`"));
    Ok(())
}

fn is_site(issued: &Issued) -> bool {
    issued.invitation.team.as_deref() == Some(SITES_TEAM)
}

impl Options {
    /// Returns at least one site, and each only once.
    fn select<'a>(&self, issued: &'a [Issued]) -> Result<Vec<&'a Issued>, Failure> {
        let leaves = issued.iter().filter(|it| it.invitation.role != Invited::Client && !it.is_revoked);
        let listed = self.from.as_deref().map(list::read).transpose()?.into_iter().flatten().map(|site| site.name);
        let find = |name: String| {
            let unknown =
                || Failure::new(format!("the fleet has no site named '{}', or it is revoked", printable(&name)));
            leaves.clone().find(|it| is_named(it, &name)).map(|it| it.invitation.peer).ok_or_else(unknown)
        };
        let named: BTreeSet<_> = self.names.iter().cloned().chain(listed).map(find).collect::<Result<_, _>>()?;
        // A hub that was kept as a leaf still has its invitation, so only its name selects it.
        let is_selected =
            |it: &&Issued| self.all && it.invitation.role == Invited::Leaf || named.contains(&it.invitation.peer);
        let sites = Vec::from_iter(leaves.filter(is_selected));
        if sites.is_empty() {
            return Err(Failure::new("the fleet has no sites").hint("add some with `enroute fleet add`"));
        }
        Ok(sites)
    }

    fn sign_invitations(&self, sites: &[&Issued], key: &Keypair) -> Result<Vec<String>, Failure> {
        let rights = [("--publish", &self.publish), ("--subscribe", &self.subscribe)];
        if rights.iter().all(|(_, text)| text.is_none()) {
            return Ok(Vec::new());
        }
        for (option, text) in rights {
            for warning in text.iter().flat_map(|text| Parameters::one("site", &label(sites[0])).warnings(text)) {
                tell(format_args!("warning: in {option}: {warning}"));
            }
        }
        if sites.iter().any(|site| site.invitation.since == unix_seconds()) {
            await_next_second();
        }
        let now = unix_seconds();
        let sign = |site: &&Issued| {
            check(site, now, key)?;
            let failed = |reason| Failure::new(format!("cannot invite {}: {reason}", label(site)));
            Ok(records::with_name(&self.invitation(site, now)?.sign(key).map_err(failed)?, site.name.as_deref()))
        };
        sites.iter().filter(|site| !self.all || is_site(site)).map(sign).collect()
    }

    fn invitation(&self, site: &Issued, now: u64) -> Result<Invitation, Failure> {
        let earlier = &site.invitation;
        let right = |text: &Option<String>, before: &Option<Filter>| match (text, &site.name) {
            (Some(text), Some(name)) => Parameters::one("site", name).parse(text).map(Some),
            (Some(text), None) => filter_text::parse(text).map(Some),
            (None, _) => Ok(before.clone()),
        };
        let publish = right(&self.publish, &earlier.publish)?;
        let [before, after] = [&earlier.publish, &publish].map(|it| it.clone().unwrap_or_else(Filter::always));
        if !self.force && before != after && !filter_covers(&after, &before) {
            return Err(Failure::new(format!(
                "{} may publish {} so far, and the new filter may exclude some of that",
                label(site),
                printable(&before.to_string())
            ))
            .hint("its waiting events that no longer match would become a gap; if you accept that, add --force"));
        }
        Ok(Invitation { publish, subscribe: right(&self.subscribe, &earlier.subscribe)?, ..renew(earlier, None, now) })
    }

    fn sign_lists(&self, sites: &[&Issued], key: &Keypair) -> Result<Vec<String>, Failure> {
        let lists = match &self.hubs[..] {
            [] if self.balance || self.region.is_some() => self.spread(sites)?,
            [] => Vec::new(),
            hubs => vec![hubs.to_vec(); sites.len()],
        };
        let (network, issued_ms) = (key.public().to_peer_id(), since_epoch().as_millis() as u64);
        let sign = |(site, hubs): (&&Issued, _)| {
            let list = HubList { network, peer: site.invitation.peer, issued_ms, hubs };
            Ok(records::with_name(&list.sign(key).map_err(Failure::new)?, site.name.as_deref()))
        };
        sites.iter().zip(lists).map(sign).collect()
    }

    /// The hubs of each site. Within a region, the sites begin with each hub in turn.
    fn spread(&self, sites: &[&Issued]) -> Result<Vec<Vec<Multiaddr>>, Failure> {
        let fleet = Fleet::read(self.key.dir())?;
        let recorded = site_regions::read(self.key.dir())?;
        let mut turns = BTreeMap::new();
        let hubs_of = |site: &&Issued| {
            let peer = site.invitation.peer;
            let region = match (&self.region, recorded.get(&peer)) {
                (Some(region), _) | (None, Some(Some(region))) => Some(region),
                (None, None) if !fleet.regions.is_empty() => {
                    return Err(Failure::new(format!("the region of {} is not recorded", label(site)))
                        .hint("name the sites of each region once, with --region"));
                }
                (None, _) => None,
            };
            let hubs = match region.map_or(Ok(fleet.hub_addresses()), |region| fleet.regions.hubs_of(region)) {
                Err(_) if self.region.is_none() => {
                    return Err(Failure::new(format!("the region of {} has no hub left", label(site)))
                        .hint(format!("move its sites with --region; {}", fleet.regions.listing())));
                }
                hubs => hubs?,
            };
            let mut hubs: Vec<_> =
                hubs.iter().map(|hub| values::address(hub)).collect::<Result<_, _>>().map_err(Failure::new)?;
            // The first turn depends on the site, so that updates of single sites are spread too.
            let turn = turns.entry(region).or_insert(usize::from(BrokerId::of_peer(&peer.to_string()).0 as u16));
            let first = turn.checked_rem(hubs.len()).unwrap_or(0);
            hubs.rotate_left(first);
            *turn += 1;
            Ok(hubs)
        };
        sites.iter().map(hubs_of).collect()
    }
}
