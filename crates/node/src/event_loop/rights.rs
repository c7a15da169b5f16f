//! Passes the rights of this broker and of its leaves to the core.

use super::EventLoop;
use crate::endpoints::link::Link;
use enroute_broker::Input;

impl EventLoop {
    /// Tells the core the current rights of a neighbour that is a leaf broker, or drops its link if it has none.
    pub(super) fn apply_rights(&mut self, link: &Link) {
        let Some(gate) = &link.gate else { return };
        if let Err(reason) = gate.admit() {
            self.drop_link_by_id(link.id, &reason);
            return;
        }
        self.handle(Input::LeafTrust { link: link.id, is_restricted: gate.is_restricted() });
        self.handle(Input::LeafRights { link: link.id, readable: gate.readable() });
        if let Some(bound) = gate.bound() {
            self.handle(Input::LeafBound { link: link.id, bound });
        }
    }

    /// Tells the core the filters of this broker's invitation, and which events may leave a site that keeps the
    /// others local.
    pub(super) fn apply_own_rights(&mut self) {
        let bound = self.context.local.invitation.bound();
        self.handle(Input::Confined(bound.clone()));
        if self.context.local.settings.keep_forbidden_local {
            self.handle(Input::KeepForbiddenLocal(bound));
        }
    }
}
