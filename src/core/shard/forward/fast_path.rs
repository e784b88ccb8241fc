//! The fast path of forwarding: a request and its reply are passed on without being decoded.
//!
//! Invariant: a request does exactly what it would do as a [`Forward`]. It becomes one as soon as
//! its replica is overdue or lost, or answers with anything but a plain reply. Not here: the rules of
//! forwarding, which are all on the slow path (`forward`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::open_borrowed;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{
    self, FLAG_FORWARDED, Frame, GetRef, Header, Kind, Level, MessageRef, Options, PutRef, Request,
    SideEffect,
};

use super::preference::is_silent;
use super::wait_rules::timeout_of_replica;
use super::{FirstWait, Forward, Forwards, Preference};
use crate::shard::core::Core;
use crate::shard::event::Origin;
use crate::shard::flow_control::latency::Timed;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::quorum::zones;
use crate::shard::replies::ReplyTo;

/// The largest key and value, together, on the fast path. It copies them, whereas the slow path
/// shares one buffer.
const FAST_BYTES_MAX: usize = 16 << 10;
/// How many buffers of finished requests are kept for reuse, and their largest size.
const POOLED_BUFFERS_MAX: usize = 1024;
const POOLED_BUFFER_BYTES_MAX: usize = 1024;

/// What a request keeps in case it moves to the slow path.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    /// The frame that was sent.
    frame: Vec<u8>,
    /// The replicas in the order in which they are asked. Only the first has been.
    replicas: Vec<MemberNumber>,
}

/// A forwarded request in flight on the fast path.
#[derive(Debug)]
pub(in crate::shard) struct FastForward {
    origin: Origin,
    token: Token,
    /// Whether the request has gone to its preferred replica.
    is_routed: bool,
    writes: bool,
    began: Duration,
    /// The client's timeout, which the frame does not have.
    timeout_ms: u32,
    buffers: Buffers,
}

impl FastForward {
    /// The replica that has the request.
    fn replica(&self) -> MemberNumber {
        self.buffers.replicas[0]
    }
}

/// Whether the slow path would forward a request as it is. It explains all refusals.
fn qualifies(
    core: &Core,
    (token, options): (Token, Options),
    level: Level,
    put: Option<&PutRef<'_>>,
) -> bool {
    let view = core.view.as_ref().expect("admitted only with a ring");
    let is_plain = |put: &PutRef<'_>| {
        put.size() <= FAST_BYTES_MAX
            // The slow path refuses an invalid context.
            && put.context.is_none_or(|it| open_borrowed(core.secret(), put.key, it).is_some())
    };
    (options.routed || !view.is_replica(token.slot()))
        && put.is_none_or(is_plain)
        && (!options.local || zones::replicas_needed(view, token.slot(), level, options).is_ok())
}

impl Forwards {
    /// Forwards a client's read or write, to which its bucket's policy has been applied. Returns
    /// `false`, and sends nothing, if the request needs the slow path. The preferred replica of a
    /// routed write must be another node that is up, and has no unanswered probe.
    #[inline(never)]
    pub(in crate::shard) fn forward_fast(
        &mut self,
        core: &mut Core,
        origin: Origin,
        (token, options): (Token, Options),
        message: &MessageRef<'_>,
    ) -> bool {
        let (kind, level, timeout_ms, bytes, put) = match message {
            MessageRef::Put(it) => (Kind::Put, it.level, it.timeout_ms, it.size(), Some(it)),
            MessageRef::Get(it) => (Kind::Get, it.level, it.timeout_ms, it.key.len(), None),
            _ => return false,
        };
        if !qualifies(core, (token, options), level, put)
            || self.must_leave_replica(core, token, options)
        {
            return false;
        }
        let (began, timeout) = (core.now.elapsed, core.config.timeout(timeout_ms));
        let mut buffers = self.buffers.pop().unwrap_or_default();
        let view = core.view.as_ref().expect("admitted only with a ring");
        if options.routed {
            let preference = Preference { slot: token.slot(), scope: options.scope(), options };
            preference.order(core, |it| is_silent(core, it), &mut buffers.replicas);
        } else {
            self.order_replicas(core, (token, options), true, &mut buffers.replicas);
        }
        // A local request is changed for a replica in another zone.
        let is_in_scope = |it: &MemberNumber| zones::is_in_scope(view, options, *it);
        let Some(replica) = buffers.replicas.first().copied().filter(is_in_scope) else {
            self.recycle(buffers);
            return false;
        };
        let writes = put.is_some();
        core.metrics.forwards += 1;
        if !options.routed {
            self.key_order.begin(token, writes).latest = Some(replica);
        }
        let id = core.ids.draw();
        let final_options = options.with_by_policy(false).with_no_default_ttl(false);
        let (flags, slot, epoch) =
            (final_options.to_flags() | FLAG_FORWARDED, token.slot(), core.epoch());
        let header = Header { flags, slot, epoch, request: id, token, ..Header::new(kind) };
        let frame = core.send_buffer.write(header, |out| {
            let timeout_ms = timeout_of_replica(timeout);
            match *message {
                MessageRef::Put(put) => PutRef { timeout_ms, ..put }.put(out),
                MessageRef::Get(get) => GetRef { timeout_ms, ..get }.put(out),
                _ => return None,
            }
            Some(())
        });
        let frame = frame.expect("a small request fits into a frame");
        buffers.frame.extend_from_slice(core.send_buffer.bytes(&frame));
        core.send_encoded(To::Member(replica), frame);
        let timed = Timed::of_forwarded(level, options, writes);
        core.peers.on_request_sent(replica, id, timed, began);
        let patience = timeout / core.config.hedge_divisor;
        let wake = began
            + self.first_wait(core, FirstWait { options, timed, patience }, &buffers.replicas);
        // The window spans a bounded range of IDs, so very old requests must leave it.
        while let Some(first) = self.fast.must_evict(id) {
            self.move_to_slow_path(core, first);
        }
        let is_routed = options.routed;
        let forward = FastForward { origin, token, is_routed, writes, began, timeout_ms, buffers };
        self.fast.insert(id, wake, bytes as u32, forward);
        true
    }

    /// Passes a replica's reply on to the client. Returns `false` if no request on the fast path
    /// waits for it, or if it needs the slow path.
    pub(in crate::shard) fn on_reply_fast(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        header: &Header,
        body: &[u8],
    ) -> bool {
        let is_awaited = self.fast.get(header.request).is_some_and(|it| it.replica() == from);
        if !is_awaited || body.len() > FAST_BYTES_MAX || !wire::is_plain_reply(header.kind, body) {
            return false;
        }
        let (forward, _) = self.fast.remove(header.request).expect("it was found just now");
        let (to, header) =
            core.reply_header(ReplyTo::Client(forward.origin), forward.token, header.kind);
        let frame = core.send_buffer.write(header, |out| {
            out.extend_from_slice(body);
            Some(())
        });
        core.send_encoded(to, frame.expect("it has come in a frame"));
        if !forward.is_routed {
            self.key_order.end(forward.token, forward.writes);
        }
        self.recycle(forward.buffers);
        true
    }

    fn recycle(&mut self, mut buffers: Buffers) {
        if self.buffers.len() < POOLED_BUFFERS_MAX
            && buffers.frame.capacity() <= POOLED_BUFFER_BYTES_MAX
        {
            buffers.frame.clear();
            buffers.replicas.clear();
            self.buffers.push(buffers);
        }
    }

    /// Turns a request on the fast path into a [`Forward`]. Does nothing if there is no such
    /// request.
    pub(in crate::shard) fn move_to_slow_path(&mut self, core: &mut Core, id: u64) {
        let Some((fast, wake)) = self.fast.remove(id) else { return };
        if fast.is_routed {
            // A handover must wait for it, also once its replica has left it to the next one.
            core.client_routes.begin(fast.origin, fast.token, fast.replica());
        }
        let frame = Frame::<Request>::split(&mut fast.buffers.frame[..].into());
        let mut request = frame.ok().flatten().expect("this shard has encoded it").message;
        let hop = request.hop_mut().expect("a request about a key");
        (*hop.timeout_ms, *hop.forwarded) = (fast.timeout_ms, false);
        let (spec, timeout) = (request.spec(), core.config.timeout(fast.timeout_ms));
        let (keyed, bytes) = (spec.keyed().expect("a request about a key"), spec.bytes as u64);
        let forward = Forward {
            reply_to: ReplyTo::Client(fast.origin),
            token: fast.token,
            level: keyed.level,
            options: keyed.options,
            out_of_scope: Vec::new(),
            is_safe_to_retry: spec.effect == SideEffect::None,
            pending: BTreeSet::from([fast.replica()]),
            untried: fast.buffers.replicas[1..].iter().copied().collect(),
            passed_over: Vec::new(),
            preferred: fast.is_routed.then(|| fast.replica()),
            via: None,
            wait_until: None,
            deadline: fast.began + timeout,
            patience: timeout / core.config.hedge_divisor,
            patience_ends: fast.began + timeout / core.config.hedge_divisor,
            timed: Timed::of_forwarded(keyed.level, keyed.options, fast.writes),
            failure: None,
            resends: 0,
            awaits_resend: false,
            request,
        };
        self.waiting.insert(id, wake, bytes, forward);
    }
}
