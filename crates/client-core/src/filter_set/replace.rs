//! Makes the filters below a prefix equal to a list.

use super::{BATCH_FILTERS, FilterSet, NamedFilter, RefusedFilter, checked_size};
use crate::consume::handle::count;
use crate::{ClientError, Subscribed};
use enroute_filter::Filter;
use enroute_types::{Refusal, RejectionKind, SetCommand};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of [`FilterSet::replace`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplaceReport {
    /// The number of filters that were new or different.
    pub stored: u64,
    /// The number of filters that the set already had.
    pub unchanged: u64,
    /// The number of filters that were removed.
    pub removed: u64,
    /// How far the stored filters have propagated.
    pub subscribed: Subscribed,
}

impl FilterSet {
    /// Makes the filters whose names start with `prefix` equal to a list, and writes only the differences. The list has
    /// whole names, and the last filter of a name counts. An empty list removes all filters below the prefix.
    ///
    /// The change is not atomic: it stores first, and then removes. Filters that fit the client's quota only after the
    /// removals are stored last. Repeat the call after a lost connection.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if a name lacks the prefix, or if a filter is refused. Other filters may then be stored,
    /// but none is removed. The call also fails if it would remove a name in which the prefix ends within a word, as
    /// `acme` does in `acme2/1`.
    pub async fn replace(&self, prefix: &str, filters: Vec<(String, Filter)>) -> Result<ReplaceReport, ClientError> {
        let mut wanted: BTreeMap<_, _> =
            filters.into_iter().map(|(name, filter)| checked(prefix, name, filter)).collect::<Result<_, _>>()?;
        let total = wanted.len() as u64;
        let surplus = self.compare(prefix, &mut wanted).await?;
        if let Some(name) = surplus.iter().find(|name| ends_within_word(prefix, name)) {
            return Err(ClientError::invalid(format_args!(
                "the prefix {prefix:?} would also remove {name:?}; end the prefix with its separator, such as '/'"
            )));
        }
        let stored = wanted.len() as u64;
        let mut report = self.put_many(wanted.clone().into_iter().collect()).await?;
        self.check_refusals(&report.refused, surplus.len()).await?;
        let removed = self.remove_all(&surplus).await?;
        if !report.refused.is_empty() {
            let rest = report.refused.iter().filter_map(|it| wanted.remove_entry(&*it.name)).collect();
            report = self.put_many(rest).await?;
        }
        match report.refused.pop() {
            Some(refused) => Err(error_of(refused)),
            None => Ok(ReplaceReport { stored, unchanged: total - stored, removed, subscribed: report.subscribed }),
        }
    }

    /// Takes the filters that the set already has out of `wanted`, and returns the names that it should not have.
    async fn compare(&self, prefix: &str, wanted: &mut BTreeMap<String, Filter>) -> Result<Vec<Arc<str>>, ClientError> {
        let (mut surplus, mut after) = (Vec::new(), None);
        loop {
            let page = match self.list(prefix, after.as_deref(), u32::MAX).await {
                Err(ClientError::Refused(Refusal::UnknownName { .. })) if after.is_none() => return Ok(surplus),
                page => page?,
            };
            for NamedFilter { name, filter, .. } in page.filters {
                match wanted.get(&*name) {
                    Some(new) if *new == filter => _ = wanted.remove(&*name),
                    Some(_) => {}
                    None => surplus.push(name),
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(surplus);
            }
        }
    }

    /// Fails unless removing the surplus names ends all refusals. A set at its quota could never change otherwise.
    async fn check_refusals(&self, refused: &[RefusedFilter], surplus: usize) -> Result<(), ClientError> {
        if refused.is_empty() {
            return Ok(());
        }
        let current = self.queue().show().await?.filters.unwrap_or_default();
        let needed = (current + refused.len() as u64).saturating_sub(surplus as u64);
        let lasting = refused.iter().find(|it| quota_of(&it.reason).is_none_or(|quota| quota < needed));
        lasting.map_or(Ok(()), |it| Err(error_of(it.clone())))
    }

    async fn remove_all(&self, names: &[Arc<str>]) -> Result<u64, ClientError> {
        let mut removed = 0;
        for batch in names.chunks(BATCH_FILTERS) {
            let replies: Vec<_> =
                batch.iter().map(|name| self.send(SetCommand::Remove { name: name.clone() })).collect();
            for reply in replies {
                removed += count(reply.await?)?;
            }
        }
        Ok(removed)
    }
}

fn checked(prefix: &str, name: String, filter: Filter) -> Result<(String, Filter), ClientError> {
    let named = NamedFilter::new(name.as_str(), filter);
    let reason = match checked_size(&named) {
        Ok(_) if name.starts_with(prefix) => return Ok((name, named.filter)),
        Ok(_) => RejectionKind::InvalidArgument.refusal(format_args!("its name does not start with {prefix:?}")),
        Err(reason) => reason,
    };
    Err(error_of(named.refused(reason)))
}

fn ends_within_word(prefix: &str, name: &str) -> bool {
    let continues_word = name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
    continues_word && prefix.ends_with(char::is_alphanumeric)
}

/// The client's quota of filters, if that is the cause. Removals need not make room under the limits of a whole broker.
fn quota_of(refusal: &Refusal) -> Option<u64> {
    match refusal {
        Refusal::Limit { what, limit } if what.starts_with("filters of a set") => Some(*limit),
        _ => None,
    }
}

/// Adds the name to a refusal that has a message.
fn error_of(RefusedFilter { name, reason, .. }: RefusedFilter) -> ClientError {
    let named = reason.rejection().map(|it| it.kind.refusal(format_args!("filter {name:?}: {}", it.message)));
    named.unwrap_or(reason).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_selects_whole_words() {
        for (prefix, name) in [("acme", "acme2/1"), ("acme/1", "acme/17"), ("zoë", "zoëy")] {
            assert!(ends_within_word(prefix, name), "{prefix} in {name}");
        }
        for (prefix, name) in [("acme", "acme"), ("acme", "acme/1"), ("acme/", "acme/1"), ("", "acme")] {
            assert!(!ends_within_word(prefix, name), "{prefix} in {name}");
        }
    }
}
