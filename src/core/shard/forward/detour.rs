//! Detours of routed requests around a cut link, so that their keys keep one coordinator.
//!
//! A node that cannot reach the preferred replica, although others can, sends the request to another
//! replica without marking it as forwarded. That replica passes it on to the first one in its own
//! order, and the answer comes back the same way.
//!
//! Invariant: the second hop is marked as forwarded, so a request makes no third.

use ringdove_protocol::ring::{Liveness, MemberNumber, Token};
use ringdove_protocol::wire::{FLAG_FORWARDED, Header, Keyed, Options, Request};

use super::preference::{Preference, is_silent};
use super::{Forwards, Route};
use crate::shard::core::Core;
use crate::shard::replies::ReplyTo;

/// Moves the replica through which a request reaches `preferred` to the front of `replicas`, and
/// returns it. `None` if the request needs no detour, or has none.
pub(super) fn choose(
    core: &Core,
    preferred: Option<MemberNumber>,
    options: Options,
    replicas: &mut [MemberNumber],
) -> Option<MemberNumber> {
    let peer = core.view.as_ref()?.peers.get(&preferred?)?;
    // Such a request would rather have a second coordinator than depend on more nodes.
    if peer.liveness != Liveness::CutOff || options.is_local_or_available() {
        return None;
    }
    let at = replicas.iter().position(|it| !core.is_me(*it) && !is_silent(core, *it))?;
    replicas[..=at].rotate_right(1);
    Some(replicas[0])
}

/// Whether a member's request with this header is on a detour.
#[inline]
pub(in crate::shard) fn is_on_detour(header: &Header) -> bool {
    header.flags & FLAG_FORWARDED == 0 && Options::from_flags(header.flags).routed
}

impl Forwards {
    /// Passes on a member's request that is on a detour.
    pub(in crate::shard) fn continue_detour(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        request: Request,
    ) {
        let Keyed { key, options, .. } = request.keyed().expect("a request about a key");
        let preference =
            Preference { slot: Token::of(key).slot(), scope: options.scope(), options };
        let mut replicas = Vec::new();
        preference.order(core, |it| is_silent(core, it), &mut replicas);
        self.forward_along(core, reply_to, request, Route::along(replicas));
    }
}
