//! Reads the directory that `enroute fleet init` and `enroute fleet add` write.
//!
//! It opens only the brokers' settings and the public records beside the network key, and keeps no secret of them.

use crate::report::logs::DEFAULT_RETENTION_BYTES;
use crate::scenario::repeat::{check_name, split_number};
use crate::{ScenarioError, read_text};
use data_encoding::BASE64URL_NOPAD;
use enroute_types::units::{parse_duration, parse_size};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml::{Table, Value};

const SETTINGS: &str = "enroute.toml";
/// The default directory of the network key, which has the records of `enroute fleet update` and of revocations.
const RECORDS: &str = "enroute-network";
/// An invitation or a revocation is a JSON object that this many bytes of signature follow.
const SIGNATURE_BYTES: usize = 64;
/// The default of the setting `history_age`.
const DEFAULT_HISTORY_MS: u64 = 7 * 86_400_000;
/// The settings that change a fleet's figures, and that the scenario does not get.
const OMITTED: [&str; 6] = ["compression", "keep_alive", "max_links", "memory_limit", "min_links", "peer_costs"];

/// The hubs and the sites, in the order of their names.
#[derive(Debug, Default)]
pub(super) struct Fleet {
    pub(super) hubs: Vec<Member>,
    pub(super) sites: Vec<Member>,
    pub(super) notes: Vec<String>,
}

/// A hub or a site.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) region: Option<String>,
    /// The names of a hub's peers, or of a site's hubs in dialling order.
    pub(super) dials: Vec<String>,
    pub(super) has_mesh: bool,
    pub(super) has_archive: bool,
    pub(super) is_metered: bool,
    pub(super) keeps_unwanted_local: bool,
    pub(super) retention_bytes: u64,
    pub(super) history_ms: u64,
    pub(super) refuses_when_full: bool,
    /// The filters of what it may publish and receive, unless it may do everything.
    pub(super) rights: Option<[String; 2]>,
}

impl Member {
    /// Whether a site is a leaf of `enroute fleet add --backend`.
    pub(super) fn is_backend(&self) -> bool {
        !self.is_metered && self.rights.is_none()
    }
}

/// The parts of an invitation or a revocation that the scenario depends on.
#[derive(Clone, Deserialize)]
struct Statement {
    peer: String,
    role: Option<String>,
    #[serde(alias = "at")]
    since: u64,
    publish: Option<String>,
    subscribe: Option<String>,
}

impl Statement {
    fn read(text: &str) -> Option<Statement> {
        let bytes = BASE64URL_NOPAD.decode(text.trim().as_bytes()).ok()?;
        serde_json::from_slice(bytes.get(..bytes.len().checked_sub(SIGNATURE_BYTES)?)?).ok()
    }
}

/// The changes since the members' files were written, by peer id.
#[derive(Default)]
struct Records {
    invitations: BTreeMap<String, Statement>,
    revocations: BTreeMap<String, Statement>,
    regions: BTreeMap<String, String>,
}

/// The settings of one broker.
struct File {
    /// The path within the fleet's directory.
    path: PathBuf,
    settings: Table,
}

pub(super) fn read(directory: &Path) -> Result<Fleet, ScenarioError> {
    let mut fleet = Fleet::default();
    let mut hubs = files(directory, "hubs")?;
    let sites = files(directory, "sites")?;
    if hubs.is_empty() || sites.is_empty() {
        let (folder, command) = if hubs.is_empty() { ("hubs", "init") } else { ("sites", "add") };
        let hint = format!("name the directory in which `enroute fleet {command}` has run");
        return Err(ScenarioError::value(format!("there is no {folder}/NAME/{SETTINGS}; {hint}")));
    }
    let records = Records::read(directory, &mut fleet.notes)?;
    for name in OMITTED.iter().filter(|name| hubs.iter().chain(&sites).any(|it| it.settings.contains_key(**name))) {
        fleet.notes.push(format!("the setting `{name}` is not imported"));
    }
    if sites.iter().any(|site| site.settings.contains_key("retention_age")) {
        fleet.notes.push("a site loses events in an outage beyond its `retention_age`, whatever its log holds".into());
    }
    hubs.retain(|hub| !hub.settings.contains_key("leaf"));
    let mut addresses = BTreeMap::new();
    for file in &hubs {
        let Some((hub, _)) = file.member("peers", &records, &mut fleet.notes)? else { continue };
        for address in [file.texts("announce")?, file.texts("listen")?].concat() {
            addresses.entry(address.to_lowercase()).or_insert_with(|| hub.name.clone());
        }
        fleet.hubs.push(hub);
    }
    fleet.hubs.sort_by_cached_key(order);
    let mut unknown = BTreeSet::new();
    for hub in &mut fleet.hubs {
        hub.dials = resolve(&hub.dials, &addresses, &mut unknown);
    }
    for file in &sites {
        let Some((mut site, peer)) = file.member("leaf", &records, &mut fleet.notes)? else { continue };
        site.dials = resolve(&site.dials, &addresses, &mut unknown);
        place(&mut site, records.regions.get(&peer), &fleet.hubs);
        fleet.sites.push(site);
    }
    fleet.sites.sort_by_cached_key(order);
    if !unknown.is_empty() {
        // The notes enter the scenario, which must have no address.
        let unknown = unknown.len();
        let rule = "a site that knows no other address dials all hubs";
        fleet.notes.push(format!("no hub announces {unknown} of the dialled addresses; {rule}"));
    }
    Ok(fleet)
}

/// Sorts `van-9` before `van-10`.
fn order(member: &Member) -> (String, usize, String) {
    let (prefix, digits) = split_number(&member.name);
    (prefix.to_owned(), digits.len(), digits.to_owned())
}

/// The distinct hubs at some addresses. The other addresses are added to `unknown`.
fn resolve(dialled: &[String], hubs: &BTreeMap<String, String>, unknown: &mut BTreeSet<String>) -> Vec<String> {
    let mut names = Vec::new();
    for address in dialled {
        match hubs.get(&address.to_lowercase()) {
            Some(name) if names.contains(name) => {}
            Some(name) => names.push(name.clone()),
            None => _ = unknown.insert(address.clone()),
        }
    }
    names
}

/// Gives a site the hubs of the region to which it was moved, or all hubs if it dials a name that they share.
fn place(site: &mut Member, recorded: Option<&String>, hubs: &[Member]) {
    let names = |hubs: &[&Member]| Vec::from_iter(hubs.iter().map(|hub| hub.name.clone()));
    let regional = Vec::from_iter(hubs.iter().filter(|hub| recorded.is_some() && hub.region.as_ref() == recorded));
    if !regional.is_empty() && !regional.iter().any(|hub| site.dials.first() == Some(&hub.name)) {
        site.dials = names(&regional);
    } else if site.dials.is_empty() {
        site.dials = names(&Vec::from_iter(hubs));
    }
    let regions = BTreeSet::from_iter(hubs.iter().filter(|hub| site.dials.contains(&hub.name)).map(|hub| &hub.region));
    site.region = regions.first().filter(|_| regions.len() == 1).and_then(|region| (*region).clone());
}

/// The settings in each directory below `hubs` or `sites`.
fn files(directory: &Path, folder: &str) -> Result<Vec<File>, ScenarioError> {
    let entries = match std::fs::read_dir(directory.join(folder)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| failure(Path::new(folder), error))?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| failure(Path::new(folder), error))?;
        // File managers and archivers leave hidden entries, and files of their own.
        if !entry.path().is_dir() || entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = Path::new(folder).join(entry.file_name()).join(SETTINGS);
        let text = text(directory, &path)?;
        // The parser's own text would quote the line, which may have a secret.
        let settings = text.parse().map_err(|error: toml::de::Error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            failure(&path, format!("line {}: {}", before.filter(|it| *it == b'\n').count() + 1, error.message()))
        })?;
        files.push(File { path, settings });
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

fn text(directory: &Path, path: &Path) -> Result<String, ScenarioError> {
    let text = read_text(&directory.join(path)).map_err(|error| failure(path, error))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn failure(path: &Path, reason: impl std::fmt::Display) -> ScenarioError {
    ScenarioError::value(format!("{}: {reason}", path.display()))
}

impl Records {
    fn read(directory: &Path, notes: &mut Vec<String>) -> Result<Records, ScenarioError> {
        if !directory.join(RECORDS).is_dir() {
            notes.push(format!("there is no {RECORDS}, so revocations and `enroute fleet update` are not imported"));
        }
        let lines = |name: &str| {
            let path = Path::new(RECORDS).join(name);
            let text = if directory.join(&path).exists() { text(directory, &path)? } else { String::new() };
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
            let lines = lines.map(|line| line.split_once(char::is_whitespace).unwrap_or((line, "")));
            Ok::<_, ScenarioError>(Vec::from_iter(
                lines.map(|(first, rest)| (first.to_owned(), rest.trim().to_owned())),
            ))
        };
        let latest = |name: &str| {
            let unreadable = || failure(&Path::new(RECORDS).join(name), "a line is damaged");
            let statements = lines(name)?.into_iter().map(|(word, _)| Statement::read(&word).ok_or_else(unreadable));
            let mut statements = statements.collect::<Result<Vec<_>, _>>()?;
            statements.retain(|it| it.role.as_deref() != Some("client"));
            statements.sort_by_key(|it| it.since);
            Ok::<_, ScenarioError>(statements.into_iter().map(|it| (it.peer.clone(), it)).collect())
        };
        let regions = lines("site-regions")?.into_iter().collect();
        Ok(Records { invitations: latest("invitations")?, revocations: latest("revocations")?, regions })
    }
}

impl File {
    /// The broker with its peer id, unless it is revoked. Its `dials` are still the addresses in the setting `dialled`.
    fn member(
        &self,
        dialled: &str,
        records: &Records,
        notes: &mut Vec<String>,
    ) -> Result<Option<(Member, String)>, ScenarioError> {
        let folder = self.path.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        let name = self.text("name")?.unwrap_or_else(|| folder.into_owned());
        check_name(&name).map_err(|error| failure(&self.path, error))?;
        let own = self.setting("invitation", "an invitation", |value| Statement::read(value.as_str()?))?;
        let own = own.ok_or_else(|| failure(&self.path, "there is no `invitation`, which `enroute fleet` writes"))?;
        let invitation = records.invitations.get(&own.peer).filter(|it| it.since >= own.since).unwrap_or(&own).clone();
        if records.revocations.get(&own.peer).is_some_and(|it| it.since >= invitation.since) {
            notes.push(format!("{name} is revoked, and is left out"));
            return Ok(None);
        }
        let filters = [invitation.publish, invitation.subscribe];
        let size =
            |value: &Value| value.as_integer().map_or_else(|| parse_size(value.as_str()?), |it| it.try_into().ok());
        let age = |name| self.setting(name, "a duration", |value| parse_duration(value.as_str()?));
        let flag = |name| self.setting(name, "true or false", Value::as_bool);
        let member = Member {
            name,
            region: self.text("region")?,
            dials: self.texts(dialled)?,
            has_mesh: flag("mesh")?.unwrap_or(true),
            has_archive: flag("archive")?.unwrap_or(false),
            is_metered: self.text("link_profile")?.is_some_and(|it| it == "metered"),
            keeps_unwanted_local: flag("keep_unwanted_local")?.unwrap_or(false),
            retention_bytes: self.setting("retention_size", "a size", size)?.unwrap_or(DEFAULT_RETENTION_BYTES),
            history_ms: age("history_age")?
                .into_iter()
                .chain(age("retention_age")?)
                .min()
                .unwrap_or(DEFAULT_HISTORY_MS),
            refuses_when_full: self.text("retention_policy")?.is_some_and(|it| it == "refuse"),
            rights: (filters != [None, None]).then(|| filters.map(|it| it.unwrap_or_else(|| "TRUE".to_owned()))),
        };
        Ok(Some((member, own.peer)))
    }

    fn setting<T>(
        &self,
        name: &str,
        expected: &str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, ScenarioError> {
        let invalid = || failure(&self.path, format!("`{name}` is not {expected}"));
        self.settings.get(name).map(|value| read(value).ok_or_else(invalid)).transpose()
    }

    fn text(&self, name: &str) -> Result<Option<String>, ScenarioError> {
        self.setting(name, "a string", |value| value.as_str().map(str::to_owned))
    }

    /// Reads a list, of which a single item needs no brackets.
    fn texts(&self, name: &str) -> Result<Vec<String>, ScenarioError> {
        let read = |value: &Value| {
            let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            items.iter().map(|item| item.as_str().map(str::to_owned)).collect()
        };
        Ok(self.setting(name, "a list of addresses", read)?.unwrap_or_default())
    }
}
