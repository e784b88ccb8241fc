//! What a client has chosen for a request, and what the bucket's policy adds to that.
//!
//! Invariant: a request that names a level gets nothing of a policy but the default TTL and the
//! coordinator, so no policy weakens what a client has asked for. Applying a second policy changes nothing. Not here:
//! which policy a bucket has (`ring`).

use crate::ring::BucketPolicy;
use crate::wire::{
    Action, Level, MessageRef, Operation, Options, Read, Request, Ttl, Write, requests::write,
};

/// The level and the options that a client has chosen for a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Consistency {
    /// The level. With `None` the bucket's policy applies, or else a quorum.
    pub level: Option<Level>,
    /// Whether only replicas count for a write.
    pub strict: bool,
    /// See [`Options::local`].
    pub local: bool,
    /// See [`Options::available`].
    pub available: bool,
}

impl Consistency {
    /// The level that is sent. It counts unless a policy replaces it.
    #[inline]
    pub fn sent_level(self) -> Level {
        self.level.unwrap_or_default()
    }

    /// The options that are sent.
    #[inline]
    pub fn options(self) -> Options {
        let options = Options::NONE.with_local(self.local).with_available(self.available);
        options.with_by_policy(self.level.is_none())
    }

    /// The options of a request that also reads at `read`. The policy applies only if the client
    /// has named neither level.
    pub fn options_with_read(self, read: Option<Level>) -> Options {
        Consistency { level: self.level.or(read), ..self }.options()
    }
}

impl Options {
    /// Adds the options of the policy if the request names no level. Returns whether it does so.
    #[inline]
    fn adopt(&mut self, policy: &BucketPolicy) -> bool {
        let applies = std::mem::take(&mut self.by_policy);
        self.local |= applies && policy.local;
        self.available |= applies && policy.available;
        applies
    }

    /// The TTL that the policy gives to a value without one.
    #[inline]
    fn default_ttl(&self, policy: &BucketPolicy) -> Option<Ttl> {
        policy.ttl_ms.filter(|_| !self.no_default_ttl).map(Ttl::of_ms)
    }
}

impl Write {
    /// Fills in what the write leaves to its bucket's policy.
    pub fn apply_policy(&mut self, policy: &BucketPolicy) {
        let Write { put, ttl, options } = self;
        if options.adopt(policy) {
            (put.level, put.strict) = (policy.write_level, put.strict || policy.strict);
        }
        if put.value.is_some() && ttl.is_none() {
            *ttl = options.default_ttl(policy);
        }
        options.no_default_ttl = true;
    }
}

impl Request {
    /// Fills in what the request leaves to its bucket's policy.
    pub fn apply_policy(&mut self, policy: &BucketPolicy) {
        match self {
            Request::Put(write) => write.apply_policy(policy),
            Request::Get(Read { get, options }) => {
                if options.adopt(policy) {
                    get.level = policy.read_level;
                }
            }
            Request::Operation(Operation { level, strict, options, action, .. }) => {
                match action {
                    Action::Commands(commands) => {
                        let of_policy = options.default_ttl(policy).map(|ttl| ttl.ms);
                        commands.default_ttl_ms = commands.default_ttl_ms.or(of_policy);
                    }
                    Action::Renew(_) | Action::Watch(_) => {}
                }
                if options.adopt(policy) {
                    (*level, *strict) = (policy.write_level, *strict || policy.strict);
                    match action {
                        Action::Renew(renew) => renew.read = policy.read_level,
                        Action::Commands(commands) => commands.read = policy.read_level,
                        Action::Watch(_) => *level = policy.read_level,
                    }
                }
            }
            Request::Question(_) | Request::Cluster(_) => {}
        }
    }
}

impl Request {
    /// Gives a request for a key of a serial bucket its terms: a strict quorum of all replicas,
    /// whatever the client and the policy have chosen.
    pub fn set_serial_terms(&mut self) {
        match self {
            Request::Get(read) => read.get.level = Level::Quorum,
            Request::Put(Write { put, .. }) => (put.level, put.strict) = (Level::Quorum, true),
            Request::Operation(operation) => {
                match &mut operation.action {
                    // A purge needs all replicas.
                    Action::Commands(it) if it.history().is_some_and(|it| it.erases()) => return,
                    Action::Commands(commands) => commands.read = Level::Quorum,
                    Action::Renew(renew) => renew.read = Level::Quorum,
                    Action::Watch(_) => {}
                }
                (operation.level, operation.strict) = (Level::Quorum, true);
            }
            Request::Question(_) | Request::Cluster(_) => {}
        }
        let is_routed = self.wait_ms().is_none();
        self.options_mut().into_iter().for_each(|it| *it = Options::NONE.with_routed(is_routed));
    }

    /// Whether the request belongs at the preferred replica of its key. Its policy has been applied.
    pub fn wants_route(&self) -> bool {
        match self {
            Request::Put(write) => write.options.routed && !write.put.level.is_one(),
            Request::Operation(operation) => match &operation.action {
                Action::Commands(commands) if commands.is_serial => true,
                Action::Commands(commands) => {
                    (commands.writes() || operation.options.routed) && !operation.level.is_one()
                }
                Action::Renew(_) => !operation.level.is_one(),
                // Blocked pops are woken in order only if they wait at one replica.
                Action::Watch(watch) => watch.blocked.is_some(),
            },
            Request::Get(read) => read.options.routed && read.get.key.is_serial(),
            Request::Question(_) | Request::Cluster(_) => false,
        }
    }
}

impl MessageRef<'_> {
    /// [`Request::apply_policy`] for the fast path. Returns `false` if the result is an invalid
    /// write, which the slow path must refuse.
    #[must_use]
    pub fn apply_policy(&mut self, options: &mut Options, policy: &BucketPolicy) -> bool {
        let applies = options.adopt(policy);
        match self {
            MessageRef::Put(put) => {
                if applies {
                    (put.level, put.strict) = (policy.write_level, put.strict || policy.strict);
                }
                put.ttl = put.ttl.or(put.value.and(options.default_ttl(policy)));
                return write::check(put.writer, put.ttl).is_ok();
            }
            MessageRef::Get(get) if applies => get.level = policy.read_level,
            _ => {}
        }
        true
    }
}
