//! Admission control: a client's request is refused, forwarded to a replica, or coordinated here.
//!
//! Invariant: a refused request has no effect. Not here: refusals that depend on the state of the
//! key's replicas (`put`, `get`).

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::ring::{Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    self, Action, Basis, ClusterRequest, Commands, Decline, FailureCode, FailureReason, Header,
    KeyBounds, KeyQuery, Keyed, Kind, PeerMessage, Put, Question, Request, Scope, SideEffect,
    UnmetLevel, Watch, Write, literal,
};

use crate::shard::Shard;
use crate::shard::flow_control::load_shedding::Round;
use crate::shard::forward::reconnect::Admitted;
use crate::shard::forward::{RoutedRequest, can_coordinate};
use crate::shard::get::Purpose;
use crate::shard::in_flight::typed::{ReplyForm, TypedRequest};
use crate::shard::put::{needs_lookup, take_retry};
use crate::shard::quorum::zones;
use crate::shard::replies::{Head, ReplyTo};
use crate::shard::watch::WatchTerms;

impl Shard {
    /// Refuses a request about a key that has reached the wrong shard, or that there is no room
    /// for.
    pub(in crate::shard) fn admit(
        &mut self,
        token: Token,
        bytes: usize,
    ) -> Result<(), FailureReason> {
        if !self.core.is_in_shard(token.slot()) {
            return Err(FailureReason::WrongShard);
        }
        self.check_place()?;
        self.admit_work(bytes)
    }

    /// Refuses a request for keys that are probably in another cluster.
    #[inline]
    fn check_place(&self) -> Result<(), FailureReason> {
        if self.core.view.as_ref().is_some_and(|view| view.is_misplaced) {
            return Err(FailureReason::other(
                FailureCode::NotReady,
                "this node is a cluster of its own, in the place of a member of another, and has probably lost its \
                 data directory; nothing was done; start it on that directory, or on an empty one with --seeds; a detached \
                 backup needs another address",
            ));
        }
        Ok(())
    }

    /// Refuses a request that holds this many bytes unless this node is a member and has room for
    /// it.
    fn admit_work(&mut self, bytes: usize) -> Result<(), FailureReason> {
        match &self.core.view {
            None => return Err(FailureReason::NoRing),
            Some(view) if view.is_retired => return Err(FailureReason::NoRing),
            Some(view) if !view.is_member() => return Err(FailureReason::LeftCluster),
            Some(_) => {}
        }
        let (requests, held) = self.admitted();
        self.note_load(requests, held);
        let unsynced = self.core.unsynced.len();
        // These limits bound memory. The drivers bound the queueing delay.
        if requests >= self.core.config.requests_max
            || held + bytes as u64 > self.core.config.request_bytes_max
            || unsynced >= self.core.config.unsynced_max
        {
            self.core.metrics.overloads += 1;
            return Err(
                literal::InFlightLimit { requests, bytes: held, awaiting_fsync: unsynced }.build()
            );
        }
        Ok(())
    }

    /// Whether this node is a member, and has room for a batch of commands. Otherwise each of them
    /// is admitted or refused as a request.
    pub(in crate::shard) fn has_room_for(&mut self, commands: usize, bytes: usize) -> bool {
        let (requests, held) = self.admitted();
        self.note_load(requests, held);
        let config = &self.core.config;
        self.core
            .view
            .as_ref()
            .is_some_and(|view| view.is_member() && !view.is_retired && !view.is_misplaced)
            && self.reconnect.len() == 0
            && requests + commands <= config.requests_max
            && held + bytes as u64 <= config.request_bytes_max
            && self.core.unsynced.len() + commands <= config.unsynced_max
    }

    /// How many requests count against the limits, and the bytes in flight. Removals of expired
    /// values and sweeps have their own limits. They may wait long for other replicas, and must not
    /// keep clients out meanwhile.
    fn admitted(&self) -> (usize, u64) {
        let (requests, bytes) = self.in_flight();
        let background = self.removals.count() + self.commands.requests_of_sweeps();
        (requests.saturating_sub(background), bytes)
    }

    /// Whether the shard is shedding load. While it is, the driver also refuses the excess requests
    /// of a client that has reached its limit, instead of leaving them in the socket.
    pub fn is_overloaded(&self) -> bool {
        self.core.load_shedder.is_shedding()
    }

    /// Appends the frame that sheds a client's request. The request is not decoded and the body of
    /// the refusal is encoded only once, because an overloaded node must spend little on it.
    pub fn shed_request(&mut self, asked: &Header, out: &mut Vec<u8>) {
        self.core.metrics.overloads += 1;
        self.core.metrics.failures += 1;
        self.core.load_shedder.record_rejection();
        let (request, token, epoch) = (asked.request, asked.token, self.core.epoch());
        let header =
            Header { slot: token.slot(), epoch, request, token, ..Header::new(Kind::Failure) };
        let body = self.core.rejection.body(&FailureReason::Overloaded);
        wire::seal(header, out, |out| out.extend_from_slice(body))
            .expect("a few words fit into a frame");
    }

    /// Records what the driver has done since it last waited for anything.
    pub fn worked(&mut self, round: Round) {
        self.core.load_shedder.record_round(round);
    }

    /// Handles a request that a client has sent, or that a member has forwarded: refuses it,
    /// forwards it to a replica, or starts to coordinate it.
    pub(in crate::shard) fn on_request(
        &mut self,
        reply_to: ReplyTo,
        head: Head,
        mut request: Request,
    ) {
        // A member's frame may arrive twice, and its first copy is still waiting.
        if request.wait_ms().is_some() && self.core.waits.contains_key(&reply_to) {
            return;
        }
        if !self.core.peers_remember() {
            request.drop_age();
        }
        let scope = self.apply_policy(reply_to, &mut request);
        let token = request.keyed().map_or(head.token, |keyed| Token::of(keyed.key));
        let floor = match self.check_request(reply_to, &request, token) {
            Ok(floor) => floor,
            Err(failure) => {
                return self.core.refuse(reply_to, token, failure);
            }
        };
        let arrived = self.core.now.elapsed;
        self.begin_when_room(Admitted {
            reply_to,
            head: Head { token, ..head },
            request,
            scope,
            floor,
            arrived,
        });
    }

    /// Forwards a request or starts to coordinate it, unless it must wait for connections.
    pub(in crate::shard) fn dispatch(&mut self, admitted: Admitted) {
        let Some(admitted) = self.reconnect.pass(&mut self.core, &self.forwards, admitted) else {
            return;
        };
        let Admitted { reply_to, head, mut request, scope, floor, arrived } = admitted;
        // Its replicas may have restarted while a retry has waited here.
        match &mut request {
            Request::Put(Write { age_ms, .. }) => {
                let waited = self.core.now.elapsed.saturating_sub(arrived).as_millis() as u64;
                *age_ms = age_ms.map(|it| it.saturating_add(waited));
            }
            Request::Get(_)
            | Request::Operation(_)
            | Request::Question(_)
            | Request::Cluster(_) => {}
        }
        let token = head.token;
        self.core.before_request(&request, token.slot());
        let keyed = request.keyed();
        if let Some((operation, commands)) = request.operation().zip(request.commands())
            && commands.span_slots(&operation.key)
        {
            return self.transactions.begin(&mut self.core, reply_to, operation, commands);
        }
        let is_replica = self.core.view.as_ref().is_some_and(|view| view.is_replica(token.slot()));
        match (reply_to, request.options()) {
            (ReplyTo::Client(origin), options) if options.routed => {
                let arrived = self.core.now.elapsed;
                let forwards = match request.wait_ms() {
                    Some(_) => &mut self.forwarded_watches,
                    None => &mut self.forwards,
                };
                let routed = RoutedRequest { origin, token, scope, request, arrived };
                return self.router.route(&mut self.core, forwards, routed);
            }
            (ReplyTo::Member(..), options)
                if options.routed
                    && keyed.is_some_and(|it| !it.forwarded)
                    && request.wait_ms().is_none() =>
            {
                return self.forwards.continue_detour(&mut self.core, reply_to, request);
            }
            (ReplyTo::Member(member, _), options)
                if options.routed
                    && is_replica
                    && !can_coordinate(&self.core, token.slot(), options.scope()) =>
            {
                self.core.room.end(reply_to, self.core.now.elapsed);
                return self.core.send(member, head, PeerMessage::Declined(Decline::Unsettled));
            }
            _ => {}
        }
        match keyed.filter(|_| !is_replica) {
            None => self.coordinate(reply_to, head, request, floor),
            // Two nodes with different rings could otherwise pass a request back and forth.
            Some(Keyed { forwarded: true, .. }) => {
                self.core.refuse(reply_to, token, FailureReason::NotAReplica);
            }
            Some(Keyed { forwarded: false, .. }) => self.forward(reply_to, token, request),
        }
    }

    /// Coordinates a routed request that has been admitted earlier.
    pub(in crate::shard) fn resume_request(&mut self, reply_to: ReplyTo, request: Request) {
        let keyed = request.keyed().expect("a request about a key");
        let token = Token::of(keyed.key);
        if self.core.view.as_ref().is_some_and(|view| view.is_replica(token.slot())) {
            return self.coordinate(reply_to, Head::key(token, 0), request, DotSet::EMPTY);
        }
        let deadline = self.core.now.elapsed + self.core.config.timeout(keyed.timeout_ms);
        self.forwards.pass_on(&mut self.core, reply_to, request, deadline);
    }

    fn forward(&mut self, reply_to: ReplyTo, token: Token, request: Request) {
        let forwards = match request.wait_ms() {
            Some(_) => &mut self.forwarded_watches,
            None => &mut self.forwards,
        };
        forwards.forward(&mut self.core, reply_to, token, request);
    }

    /// Refuses a request that this shard has no room for, or that no replica would accept. Returns
    /// the dots that the answer to a read must cover; for other requests the set is empty.
    fn check_request(
        &mut self,
        reply_to: ReplyTo,
        request: &Request,
        token: Token,
    ) -> Result<DotSet, FailureReason> {
        let spec = request.spec();
        let is_of_client = matches!(reply_to, ReplyTo::Client(origin) if !origin.is_step());
        let step = request.commands().and_then(Commands::commit_step);
        match spec.keyed() {
            _ if step.is_some() && is_of_client => return Err(FailureReason::NotForShards),
            // A transaction was admitted as a whole, and the requests that wait for its locks must
            // not keep it from ending.
            Some(_) if step.is_some() && self.core.view.is_some() => {}
            Some(_) => self.admit(token, spec.bytes)?,
            // The status and the problems of a misplaced node must stay visible.
            None if matches!(spec.scope, Scope::Cluster) => self.admit_work(spec.bytes)?,
            None => self.check_place().and_then(|()| self.admit_work(spec.bytes))?,
        }
        if request.wait_ms().is_some() {
            self.admit_wait()?;
        }
        if let Some(keyed) = spec.keyed().filter(|keyed| keyed.options.local) {
            self.check_local(reply_to, token, keyed, spec.effect)?;
        }
        match request {
            Request::Get(read) => self.core.floor_of(&read.get.key, &read.get.floor),
            Request::Put(write) => write
                .check()
                .map(|()| DotSet::EMPTY)
                .map_err(|why| FailureReason::InvalidWrite { problem: why.to_string() }),
            Request::Operation(operation) => match &operation.action {
                Action::Commands(commands) => {
                    commands.check_limits()?;
                    commands.check_keys(&operation.key).map(|()| DotSet::EMPTY)
                }
                Action::Renew(_) => Ok(DotSet::EMPTY),
                Action::Watch(watch) => self.core.floor_of(&operation.key, &watch.floor),
            },
            Request::Question(_) | Request::Cluster(_) => Ok(DotSet::EMPTY),
        }
    }

    /// Refuses a local request that this node's zone cannot serve.
    fn check_local(
        &self,
        reply_to: ReplyTo,
        token: Token,
        keyed: Keyed<'_>,
        effect: SideEffect,
    ) -> Result<(), FailureReason> {
        let view = self.core.view.as_ref().expect("admitted only with a ring");
        // The forwarding node means its own zone, and its ring puts this node there.
        if matches!(reply_to, ReplyTo::Member(member, _) if !view.is_near(member)) {
            return Err(FailureReason::NotAReplica);
        }
        let unmet = if effect == SideEffect::None { UnmetLevel::Read } else { UnmetLevel::Write };
        zones::replicas_needed(view, token.slot(), keyed.level, keyed.options)
            .map(drop)
            .map_err(|reason| reason.with_unmet_level(unmet))
    }

    /// Whether an overwrite must run as a command, because this node may have missed values of its key.
    /// A plain write would replace those in a second round, and a command between the two rounds would
    /// see half of its effect.
    fn must_read_first(&self, token: Token, write: &Write) -> bool {
        // Without enough replicas for the read, a plain write may still succeed through fallbacks.
        let can_read = |view: &View| {
            let replicas = view.ring.replica_set(token.slot());
            let up = replicas.iter().filter(|it| view.is_up(**it)).count();
            up >= write.put.level.needed(replicas.len())
        };
        write.options.routed
            && self.anti_entropy.may_be_behind()
            && self.core.view.as_ref().is_some_and(can_read)
    }

    /// Gives a request to the part of the shard that coordinates its kind.
    fn coordinate(&mut self, reply_to: ReplyTo, head: Head, request: Request, floor: DotSet) {
        let core = &mut self.core;
        let is_serial = |key: &Key| key.is_serial() && holds(Rule::PlainIsSerial);
        match request {
            Request::Put(write) if needs_lookup(core, head.token, &write) => {
                self.puts.start_lookup(core, &self.hints, reply_to, write, None);
            }
            Request::Put(write) if is_serial(&write.put.key) => {
                self.coordinator().begin_serial_write(reply_to, write);
            }
            Request::Get(read) if is_serial(&read.get.key) => {
                self.coordinator().begin_serial_read(reply_to, read);
            }
            Request::Put(write) => {
                let Some(write) = self.coordinator().queue_put(reply_to, head.token, write) else {
                    return;
                };
                let must_read_first = self.must_read_first(head.token, &write);
                let core = &mut self.core;
                let Put { key, value, basis, timeout_ms, .. } = &write.put;
                // A value that is too large is refused by the plain write.
                let fits = value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX);
                if *basis == Basis::Overwrite
                    && fits
                    && (must_read_first || core.has_subkeys_to_overwrite(head.token, key))
                {
                    let deadline = core.now.elapsed + core.config.timeout(*timeout_ms);
                    return self
                        .coordinator()
                        .begin_typed(TypedRequest::overwrite(reply_to, write, deadline), None);
                }
                self.puts.coordinate(core, &mut self.hints, reply_to, write);
            }
            Request::Get(read) => {
                self.gets.coordinate(core, reply_to, head.token, read, floor, Purpose::Show);
            }
            Request::Operation(mut operation) => {
                if let Some(write) = take_retry(core, &mut operation) {
                    let conditional = Some(Box::new(operation));
                    return self.puts.start_lookup(core, &self.hints, reply_to, write, conditional);
                }
                let write = Write::from(operation.to_put()).with_options(operation.options);
                match operation.action {
                    Action::Renew(renew) if is_serial(&operation.key) => {
                        self.coordinator().begin_serial_renewal(reply_to, write, &renew);
                    }
                    Action::Renew(renew) => self.begin_renewal(reply_to, write, renew),
                    Action::Watch(Watch { blocked: Some(blocked), wait_ms, .. }) => {
                        self.blocked.begin(core, reply_to, &operation.key, (*blocked, wait_ms));
                    }
                    Action::Watch(watch) => {
                        let (key, level, options) =
                            (operation.key, operation.level, operation.options);
                        let terms = WatchTerms { key, level, options, bytes: watch.bytes };
                        self.begin_watch(
                            (reply_to, head.token),
                            (terms, operation.timeout_ms),
                            watch,
                            floor,
                        );
                    }
                    Action::Commands(commands) => {
                        let mut timeout = core.config.timeout(operation.timeout_ms);
                        // Its client allows for the delete of a large collection, not knowing what
                        // the key is.
                        if commands.is_read_and_write
                            && !core.store.is_typed(head.token, operation.key.as_bytes())
                        {
                            timeout = timeout.min(core.config.timeout_default);
                        }
                        let deadline = core.now.elapsed + timeout;
                        let to = (reply_to, ReplyForm::Results);
                        let mut request = TypedRequest::writing(to, write, commands, deadline);
                        request.reply_bytes_max = operation.reply_bytes_max;
                        self.coordinator().begin_typed(request, None);
                    }
                }
            }
            Request::Question(question) => self.on_question(reply_to, head, question),
            Request::Cluster(ClusterRequest::Changes(query)) => {
                let ReplyTo::Client(origin) = reply_to else {
                    return core.refuse(reply_to, head.token, FailureReason::NotForShards);
                };
                self.feeds.on_query(core, origin, &query);
            }
            Request::Cluster(ClusterRequest::Keys(query)) => self.list_keys(reply_to, query, None),
            Request::Cluster(ClusterRequest::SortedKeys { query, bounds }) => {
                self.list_keys(reply_to, query, Some(bounds));
            }
            Request::Cluster(_) => core.refuse(reply_to, head.token, FailureReason::NotForShards),
        }
    }

    fn list_keys(&mut self, reply_to: ReplyTo, query: KeyQuery, bounds: Option<KeyBounds>) {
        let ReplyTo::Client(origin) = reply_to else {
            return self.core.refuse(reply_to, Token(0), FailureReason::NotForShards);
        };
        self.lists.on_question(&mut self.core, &self.hints, origin, query, bounds);
    }

    /// Starts to collect the answers of several members to a client's question.
    fn on_question(&mut self, reply_to: ReplyTo, head: Head, question: Question) {
        let core = &mut self.core;
        // `on_peer` drops questions, and the shard's own requests are all about keys.
        let ReplyTo::Client(origin) = reply_to else {
            return core.refuse(reply_to, head.token, FailureReason::NotForShards);
        };
        match question {
            Question::Keys { bucket, prefix, after, limit } => {
                let query =
                    KeyQuery { bucket, prefix, after, limit, for_deletion: false, patience_ms: 0 };
                self.lists.on_question(core, &self.hints, origin, query, None);
            }
            Question::Explain { .. }
            | Question::Siblings { .. }
            | Question::Status
            | Question::Doctor
            | Question::Members
            | Question::Ring
            | Question::Plan { .. }
            | Question::Change { .. }
            | Question::Force { .. } => {
                self.gathers.on_question(
                    core,
                    &self.hints,
                    &self.anti_entropy,
                    origin,
                    head,
                    question,
                );
            }
        }
    }
}
