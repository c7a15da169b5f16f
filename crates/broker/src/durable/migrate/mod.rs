//! Supports the subscriptions, losses and idempotency keys that earlier releases have stored.

mod adopt;

pub(super) use adopt::{Adopted, AdoptionScan, Adoptions, remove_adopted_by};

use crate::context::Context;
use crate::journal::{Journal, KeyRecord};
use crate::{Attachment, FilterChange, Gap};
use enroute_covering::filter_covers;
use enroute_filter::{Filter, Limits};
use enroute_types::rights::{guard_read, guard_unseen, is_guarded};

/// Whether an attachment drops nothing from a subscription but the dead letters and arrays that its client may not
/// read. Filters that release 0.1.1 stored lack those guards, and their consumers must still be able to resume.
pub(super) fn only_adds_guards(
    name: &str,
    attachment: &Attachment,
    readable: &Filter,
    journal: &Journal,
    cx: &Context,
) -> bool {
    let Some((new, old)) = attachment.filter.as_ref().zip(journal.ledger().subscriptions.get(name)) else {
        return false;
    };
    let is_plain = attachment.key.is_none() && attachment.change == FilterChange::Safe;
    is_plain && *new != *old.filter && keeps_readable(new, &old.filter, readable, &cx.config.limits)
}

/// The losses after a subscription's new cursor that have no entry for it to read. Release 0.1.2 stored
/// such an entry only while it had a subscription.
pub(super) fn unannounced_losses(name: &str, journal: &Journal, cx: &Context) -> Vec<Gap> {
    let Some(cursor) = journal.ledger().subscriptions.get(name).map(|it| it.cursor()) else { return Vec::new() };
    let read_from = cursor.max(journal.ledger().last_missing).max(journal.ledger().evicted_upto);
    let positions = journal.positions(cx);
    positions.losses().filter(|loss| read_from < loss.until).map(|loss| loss.range.to_gap(cx.identity.id)).collect()
}

/// The old forms of the idempotency key of an import, which is an event with a `former` owner. Release 0.1.5 stored the
/// key under the import's name, and earlier ones under the client's own owner.
pub(super) fn old_import_keys(named: KeyRecord, former: Option<KeyRecord>) -> impl Iterator<Item = KeyRecord> {
    former.into_iter().flat_map(move |former| [named, former])
}

/// Whether `new` matches every event of `old` that a client with the permission `readable` may receive.
fn keeps_readable(new: &Filter, old: &Filter, readable: &Filter, limits: &Limits) -> bool {
    old.and(&guard_read(readable), limits).is_ok_and(|kept| filter_covers(new, &kept))
}

/// Whether `new` is `old` with a right's guards against objects and hidden values. Filters that release 0.1.2 stored
/// lack those guards, and their consumers must still be able to resume.
pub(super) fn only_guards_unseen(new: &Filter, old: &Filter) -> bool {
    is_guarded(new) && !is_guarded(old) && filter_covers(old, new) && {
        let kept = guard_unseen(old);
        kept != Filter::never() && filter_covers(new, &kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_the_guards_of_a_rule_keeps_every_readable_event() {
        let rule = Filter::parse("secret IS NULL").unwrap();
        let limits = Limits::default();
        let guarded = guard_read(&rule);
        assert!(keeps_readable(&guarded, &rule, &rule, &limits));
        let narrower = guarded.and(&Filter::parse("n > 0").unwrap(), &limits).unwrap();
        assert!(!keeps_readable(&narrower, &rule, &rule, &limits));
    }
}
