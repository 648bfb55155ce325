//! The released [`CommandId`] cannot grow, so in the released table a newer command shares the id of an older one.

use super::{
    spec::{ClientSubcommand, CommandId},
    verb::{AccessVerb, Verb},
};

impl Verb {
    /// Returns the id that the released table lists for the command.
    pub(super) const fn released_id(self) -> CommandId {
        match self {
            Self::Basic(id) => id,
            Self::Unlink => CommandId::Del,
            Self::Update(_) | Self::Script(_) | Self::ScriptContainer => CommandId::Set,
            Self::Access(AccessVerb::ClientKill) => CommandId::ClientAbout(ClientSubcommand::Kill),
            Self::Access(_) | Self::AclContainer => CommandId::Hello,
            Self::Admin(_) => CommandId::RingCancel,
        }
    }
}
