//! The layers that deliver events without storing them, together, because the streams layer borrows all of them.

use crate::groups::Groups;
use crate::overlay::subscribers::Clients;
use crate::requests::Requests;

/// The plain subscriptions, open requests and group members of a broker.
#[derive(Default)]
pub(crate) struct Recipients {
    pub(crate) clients: Clients,
    pub(crate) requests: Requests,
    pub(crate) groups: Groups,
}
