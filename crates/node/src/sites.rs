//! The state of the sites that a hub's links, its clients and the [fleet's client](crate::fleet_client) share.

use crate::invitation::HubList;
use crate::neighbours::hub_choice::Progress;
use bytes::Bytes;
use enroute_types::{BrokerId, LinkId, Refusal};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

const MAX_PROBLEMS: usize = 8;
/// The size limit of a kind of problem, and of a version.
const MAX_WORD_BYTES: usize = 40;
/// The least time between two lists that a hub hands out, so that its sites do not all move at once.
const LIST_INTERVAL: Duration = Duration::from_millis(100);

/// A site's report to its hub. It has only a few bytes if the site is healthy and has no list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) problems: Vec<String>,
    #[serde(flatten)]
    pub(crate) hubs: Progress,
}

/// Whether a text from a site is safe in a topic's payload, a terminal and a page.
fn is_word(text: &str) -> bool {
    (1..=MAX_WORD_BYTES).contains(&text.len())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_.-+".contains(it))
}

impl Report {
    /// A report within the limits.
    pub(crate) fn new(problems: impl IntoIterator<Item = String>, hubs: Progress) -> Report {
        let kinds: BTreeSet<String> = problems.into_iter().filter(|kind| is_word(kind)).collect();
        Report { problems: kinds.into_iter().take(MAX_PROBLEMS).collect(), hubs }
    }
}

/// Takes the status of a site, as JSON.
pub(crate) type StatusAsker = oneshot::Sender<String>;

/// A site's last link to this hub.
#[derive(Clone)]
pub(crate) struct Contact {
    /// `None` once it has ended.
    link: Option<LinkId>,
    pub(crate) version: Option<String>,
    /// `None` if the site's release neither reports nor answers.
    pub(crate) askers: Option<mpsc::Sender<StatusAsker>>,
    pub(crate) report: Option<Report>,
}

/// Orders from an operator, and the channel for the number that were new.
pub(crate) type Application = (Vec<String>, oneshot::Sender<Result<u64, Refusal>>);

#[derive(Default)]
struct Contacts {
    by_site: BTreeMap<BrokerId, Contact>,
    changed: BTreeSet<BrokerId>,
}

/// See the [module documentation](self).
pub(crate) struct Sites {
    contacts: Mutex<Contacts>,
    /// The latest list of hubs for each site, with its signed form.
    pub(crate) lists: watch::Sender<BTreeMap<BrokerId, (HubList, Bytes)>>,
    turns: tokio::sync::Mutex<()>,
    pub(crate) applications: mpsc::Sender<Application>,
    pub(crate) inbox: tokio::sync::Mutex<mpsc::Receiver<Application>>,
}

/// Keeps a contact open until it is dropped.
pub(crate) struct OpenContact<'a> {
    sites: &'a Sites,
    site: BrokerId,
    link: LinkId,
}

impl Sites {
    pub(crate) fn new() -> Sites {
        let (applications, inbox) = mpsc::channel(1);
        let (contacts, lists, turns) = Default::default();
        Sites { contacts, lists, turns, applications, inbox: inbox.into() }
    }

    /// Records a site's new link.
    pub(crate) fn open(
        &self,
        site: BrokerId,
        link: LinkId,
        version: &str,
        askers: Option<mpsc::Sender<StatusAsker>>,
    ) -> OpenContact<'_> {
        let version = is_word(version).then(|| version.to_owned());
        let mut contacts = self.contacts.lock();
        contacts.by_site.insert(site, Contact { link: Some(link), version, askers, report: None });
        contacts.changed.insert(site);
        OpenContact { sites: self, site, link }
    }

    /// The contact with a site that is linked to this hub.
    pub(crate) fn linked(&self, site: BrokerId) -> Option<Contact> {
        self.contacts.lock().by_site.get(&site).filter(|it| it.link.is_some()).cloned()
    }

    /// The contacts that have changed since the last call, or all. Those that have ended are then forgotten.
    pub(crate) fn take_contacts(&self, takes_all: bool) -> BTreeMap<BrokerId, Contact> {
        let Contacts { by_site, changed } = &mut *self.contacts.lock();
        changed.extend(by_site.keys().take_while(|_| takes_all));
        let take = |site| match by_site.get(&site)? {
            Contact { link: None, .. } => by_site.remove_entry(&site),
            open => Some((site, open.clone())),
        };
        std::mem::take(changed).into_iter().filter_map(take).collect()
    }

    /// Waits until this hub may hand out another list.
    pub(crate) async fn await_turn(&self) {
        let _turn = self.turns.lock().await;
        tokio::time::sleep(LIST_INTERVAL).await; // sleep: limits the rate of moves
    }
}

impl OpenContact<'_> {
    pub(crate) fn set_report(&self, report: Report) {
        self.change(|contact| contact.report = Some(report));
    }

    /// Changes the contact, unless a later link of the site has replaced it.
    fn change(&self, change: impl FnOnce(&mut Contact)) {
        let Contacts { by_site, changed } = &mut *self.sites.contacts.lock();
        if let Some(contact) = by_site.get_mut(&self.site).filter(|it| it.link == Some(self.link)) {
            change(contact);
            changed.insert(self.site);
        }
    }
}

impl Drop for OpenContact<'_> {
    fn drop(&mut self) {
        self.change(|contact| contact.link = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_only_a_few_plain_words() {
        let odd = ["", "a b", "\u{1b}[2J", "<b>", &"x".repeat(MAX_WORD_BYTES + 1)].map(String::from);
        let many = (0..20).flat_map(|number| [format!("kind_{number:02}"), "disk_full".to_owned()]);
        let report = Report::new(odd.into_iter().chain(many), Progress::default());
        assert_eq!((report.problems.len(), &report.problems[..2]), (8, &["disk_full".into(), "kind_00".into()][..]));
        assert_eq!(serde_json::to_string(&Report::default()).unwrap(), "{}");
    }

    #[test]
    fn the_report_of_a_brief_link_is_taken_once_and_an_old_link_changes_nothing() {
        let (sites, site) = (Sites::new(), BrokerId(1));
        let old = sites.open(site, LinkId(1), "0.1.7", None);
        let new = sites.open(site, LinkId(2), "0.2.0", None);
        drop(old);
        assert!(sites.linked(site).is_some());
        new.set_report(Report::default());
        drop(new);
        assert!(sites.linked(site).is_none());
        assert_eq!(sites.take_contacts(false)[&site].report, Some(Report::default()));
        assert!(sites.take_contacts(true).is_empty());
    }
}
