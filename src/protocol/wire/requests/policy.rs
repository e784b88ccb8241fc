//! What a client has chosen for a request, and what the bucket's policy adds to that.
//!
//! Invariant: a policy supplies each level that the client has not named, and no other. So a named
//! read level never changes how a request writes, nor a named write level at which level it reads.
//! Applying a second policy changes nothing. Not here: which policy a bucket has (`ring`).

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

    /// The options that are sent with an operation that also reads at `read`. See
    /// [`Operation::with_consistency`].
    pub fn options_with_read(self, read: Option<Level>) -> Options {
        Consistency { level: self.level.or(read), ..self }.options()
    }

    /// Whether a write that first reads at `read` is local or available if its bucket's policy is.
    ///
    /// The read and the write share these options. They would weaken a named write level, unless
    /// that is `one`. In that case they are up to the read.
    #[inline]
    pub fn takes_policy_options(self, read: Option<Level>) -> bool {
        self.level.is_none_or(|level| level.is_one() && read.is_none())
    }
}

impl Operation {
    /// Sets the levels and options that a client has chosen for commands or a renewal. The bucket's
    /// policy supplies each level that is `None`.
    #[must_use]
    pub fn with_consistency(mut self, read: Option<Level>, write: Consistency) -> Self {
        (self.level, self.strict) = (write.sent_level(), write.strict);
        *self.read_level_mut() = read.unwrap_or_default();
        self.options = write.options_with_read(read);
        self.read_by_policy = read.is_none() && write.level.is_some();
        self.write_by_policy = write.level.is_none() && read.is_some();
        self
    }

    /// The level at which the operation reads. A watch has no other.
    fn read_level_mut(&mut self) -> &mut Level {
        match &mut self.action {
            Action::Commands(commands) => &mut commands.read,
            Action::Renew(renew) => &mut renew.read,
            Action::Watch(_) => &mut self.level,
        }
    }

    /// See [`Request::takes_policy_options`].
    #[inline]
    fn takes_policy_options(&self) -> bool {
        if self.options.by_policy || !(self.read_by_policy || self.write_by_policy) {
            return self.options.by_policy;
        }
        let read = match &self.action {
            Action::Commands(commands) if commands.writes() => commands.read,
            Action::Renew(renew) => renew.read,
            Action::Commands(_) | Action::Watch(_) => return self.read_by_policy,
        };
        let level = (!self.write_by_policy).then_some(self.level);
        Consistency { level, ..Consistency::default() }
            .takes_policy_options((!self.read_by_policy).then_some(read))
    }

    fn apply_policy(&mut self, policy: &BucketPolicy) {
        match &mut self.action {
            Action::Commands(commands) => {
                let of_policy = self.options.default_ttl(policy).map(|ttl| ttl.ms);
                commands.default_ttl_ms = commands.default_ttl_ms.or(of_policy);
            }
            Action::Renew(_) | Action::Watch(_) => {}
        }
        let names_no_level = self.options.by_policy;
        self.options.by_policy = self.takes_policy_options();
        self.options.adopt(policy);
        if std::mem::take(&mut self.write_by_policy) || names_no_level {
            (self.level, self.strict) = (policy.write_level, self.strict || policy.strict);
        }
        if std::mem::take(&mut self.read_by_policy) || names_no_level {
            *self.read_level_mut() = policy.read_level;
        }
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
        let Write { put, ttl, options, .. } = self;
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
    /// Whether the request is local or available if its bucket's policy is.
    #[inline]
    pub fn takes_policy_options(&self) -> bool {
        match self {
            Request::Operation(operation) => operation.takes_policy_options(),
            Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => {
                self.options().by_policy
            }
        }
    }

    /// Fills in what the request leaves to its bucket's policy.
    pub fn apply_policy(&mut self, policy: &BucketPolicy) {
        match self {
            Request::Put(write) => write.apply_policy(policy),
            Request::Get(Read { get, options }) => {
                if options.adopt(policy) {
                    get.level = policy.read_level;
                }
            }
            Request::Operation(operation) => operation.apply_policy(policy),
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
