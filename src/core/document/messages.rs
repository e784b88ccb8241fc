//! Translates single requests and replies between what clients send and get, and what is stored.
//!
//! Invariant: a context that leaves the node has a base that it covers all origins of.

use bytes::Bytes;
use ringdove_protocol::causality::{
    ContextError, DotSet, Resolve, Value, open_context, plain_context, seal_context,
    seal_stamped_context, stamp_of_context,
};
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Ring;
use ringdove_protocol::wire::{
    Basis, Command, Condition, Explanation, FailureCode, FailureReason, FieldConflict, GetReply,
    Put, PutReply, Ttl, Version, WHOLE_DOCUMENT, Write,
};

use super::annotation::{Annotation, Own};
use super::context::{decode_base, encode_base, open, seal};
use super::merge::Merge;
use super::parse::{parse_limited, parse_merged};
use super::{PATCH_MARK, merged, split_stored, text_in, to_stored, write};

pub(super) fn refused(problem: impl std::fmt::Display, remedy: &str) -> FailureReason {
    FailureReason::other(FailureCode::Refused, format!("{problem}; nothing was done; {remedy}"))
}

fn damaged(Malformed(what): Malformed) -> FailureReason {
    FailureReason::other(
        FailureCode::Damaged,
        format!("the key has {what}; replace or delete it without a context"),
    )
}

/// The stored form of a client's document. An overwrite has no context, and a blind write an empty one.
pub(super) fn annotated(
    ring: &Ring,
    key: &Key,
    text: &[u8],
    context: Option<&[u8]>,
    operation: u128,
) -> Result<Bytes, FailureReason> {
    let is_whole = context == Some(WHOLE_DOCUMENT);
    let of_patch = context.and_then(|it| it.strip_prefix(PATCH_MARK));
    let (assigns_lists, context) = (context.is_none() || of_patch.is_some(), of_patch.or(context));
    let base = match context.filter(|it| !it.is_empty() && !is_whole) {
        None => Vec::new(),
        // Without the base, the write would seem to have changed everything.
        Some(context) => open(&ring.secret, key, context)?.ok_or_else(|| {
            let message = "this context lacks the places of the document, as a header does if they take more than \
                 4 KiB; nothing was written; read the key as JSON, and use the field `context` of the answer";
            let error = open_context(&ring.secret, &ring.dead, key, context).err();
            error.map_or_else(|| FailureReason::other(FailureCode::BadContext, message), Into::into)
        })?,
    };
    let base = decode_base(&base).map_err(damaged)?;
    let remedy = "correct it, or use a bucket whose name does not begin with json:";
    let document = if is_whole { parse_merged(text) } else { parse_limited(text) };
    let document = document.map_err(|why| refused(why, remedy))?;
    let annotation = write::annotate(&document, &base, assigns_lists, operation)
        .map_err(|why| refused(why, remedy))?;
    Ok(to_stored(document.text, &Annotation { is_whole, ..annotation }))
}

/// Removes the base from a context that only has to name writes.
pub(super) fn shorten(context: &mut Bytes) {
    *context =
        Bytes::copy_from_slice(plain_context(context.strip_prefix(PATCH_MARK).unwrap_or(context)));
}

/// Annotates the document of a command, or refuses a command that is for another type.
pub(super) fn prepare_command(
    ring: &Ring,
    key: &Key,
    command: &mut Command,
    operation: u128,
) -> Result<(), FailureReason> {
    match command {
        Command::SetIf { condition, value, get: false, .. } => {
            let context =
                if let Condition::Seen(context) = condition { Some(&context[..]) } else { None };
            *value = annotated(ring, key, value, context, operation)?;
            // The key has what the context has seen if it still has that version.
            if let Some(version) = context.and_then(|it| Version::of_read(&[], 0, it)) {
                *condition = Condition::Version(vec![version]);
            }
        }
        Command::Describe
        | Command::Delete
        | Command::DeleteIf { .. }
        | Command::Expire { .. }
        | Command::Read { .. }
        | Command::History(_) => {}
        _ => {
            let problem = format!("the bucket {} has only JSON documents", key.bucket());
            return Err(refused(
                problem,
                "keep counters, collections and leases in another bucket",
            ));
        }
    }
    Ok(())
}

/// Resolves the contexts of a read's values, which another node may have sent.
fn resolve(ring: &Ring, reply: &mut GetReply) -> Result<(), ContextError> {
    reply
        .values
        .iter_mut()
        .try_for_each(|(_, it)| it.resolve(&ring.dead))
        .map_err(|_| ContextError::Ahead)
}

/// The reply to a read as its client gets it.
pub(super) fn merge_reply(
    ring: &Ring,
    key: &Key,
    mut reply: GetReply,
) -> Result<GetReply, FailureReason> {
    resolve(ring, &mut reply)?;
    let (version, stored) =
        (reply.version().unwrap_or(Version::ABSENT), std::mem::take(&mut reply.values));
    let writes = Vec::from_iter(
        stored
            .iter()
            .skip(usize::from(stored.len() == 1))
            .map(|(dot, it)| (*dot, it.meta.context.clone())),
    );
    let merged = merged(stored).map_err(damaged)?;
    if !merged.omitted.is_empty() {
        // The context must not cover what the client is not shown.
        let mut shown = DotSet::EMPTY;
        for (dot, context) in writes.iter().filter(|(dot, _)| !merged.omitted.contains(dot)) {
            shown.union(context);
            shown.insert(*dot);
        }
        reply.context = seal_context(&ring.secret, key, &shown).into();
        reply.omitted = reply.omitted.saturating_add(merged.omitted.len() as u16);
    }
    let context = seal(&ring.secret, key, &reply.context, version, &merged.base);
    Ok(GetReply { values: merged.values, context, ..reply })
}

/// Gives the context of a write's reply the written document as its base.
pub(super) fn add_base(
    ring: &Ring,
    Write { put, age_ms, .. }: &Write,
    mut reply: PutReply,
) -> PutReply {
    let Some(dot) = reply.dot.filter(|_| !reply.context.is_empty()) else { return reply };
    // The next write must cover all origins in its base. A retry may be answered with less.
    if let (Basis::Context(sent), true) = (&put.basis, put.again) {
        let open = |context| open_context(&ring.secret, &ring.dead, &put.key, context);
        let (Ok(mut both), Ok(sent)) = (open(&reply.context), open(sent)) else { return reply };
        both.union(&sent);
        reply.context =
            seal_stamped_context(&ring.secret, &put.key, &both, stamp_of_context(&reply.context))
                .into();
    }
    let own = Own { dot, writer: &put.writer, may_have_twin: age_ms.is_some() };
    let stored = put.value.as_ref().and_then(|it| split_stored(it).ok());
    let base = stored.map(|(_, annotation)| encode_base(Some(own), |out| out.extend(annotation)));
    let context =
        seal(&ring.secret, &put.key, &reply.context, Version::of([dot]), &base.unwrap_or_default());
    PutReply { context, ..reply }
}

/// The write that replaces the siblings of a read by their merge, on the terms of a client's write.
/// `None` if they have a conflict, and an error if their merge is too large.
pub(super) fn collapsed(
    ring: &Ring,
    like: &Write,
    reply: GetReply,
    wall_ms: u64,
    operation: u128,
) -> Result<Option<Write>, FailureReason> {
    let key = &like.put.key;
    let mut reply = merge_reply(ring, key, reply)?;
    let [(_, Value { meta, bytes })] = &reply.values[..] else { return Ok(None) };
    let value =
        Some(annotated(ring, key, bytes, Some(&reply.context), operation).map_err(|_| {
            let problem = "concurrent writes have made the document larger than its limits";
            refused(problem, "read it, and write a smaller one with that context")
        })?);
    shorten(&mut reply.context);
    let put = Put {
        value,
        basis: Basis::Context(reply.context),
        operation,
        again: false,
        ..like.put.clone()
    };
    let ttl = meta.expires_at().map(|at| Ttl::until(at, wall_ms));
    Ok(Some(Write::from(put).with_ttl(ttl).with_options(like.options.with_no_default_ttl(true))))
}

/// The fields in conflict, if a read has all siblings.
pub(super) fn conflicts_in(ring: &Ring, mut reply: GetReply) -> Option<Vec<FieldConflict>> {
    resolve(ring, &mut reply).ok()?;
    reply.values.sort_by_key(|(dot, value)| (value.meta.stamp, *dot));
    let conflicts = match reply.values.len() {
        0 | 1 => Vec::new(),
        _ => Merge::of(&reply.values).and_then(|it| it.conflicts()).ok()?,
    };
    (reply.omitted == 0 || !conflicts.is_empty()).then_some(conflicts)
}

/// Shows the texts of the stored documents in an explanation.
pub(super) fn with_texts(mut explanation: Explanation) -> Explanation {
    for replica in &mut explanation.replicas {
        let hinted = replica.hints.iter_mut().flat_map(|it| &mut it.values);
        for value in replica.values.iter_mut().chain(hinted) {
            if let Some((text, len)) = text_in(&value.head) {
                (value.head, value.len) = (text.to_vec(), len);
            }
        }
    }
    explanation
}
