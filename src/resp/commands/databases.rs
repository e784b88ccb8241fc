//! The commands on the numbered databases of Redis. Not here: the bucket of each (`ring::RedisSettings`).

use bytes::Bytes;
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::wire::{
    Basis, ClusterAnswer, ClusterRequest, Consistency, DeleteKeys, KeyBounds, KeyPage, KeyQuery,
    KeyTypes, Level, Question, Request, Response, TypedKey, TypedKeyPage,
};

use super::connection::status;
use super::key::{abandoned, delete_keys};
use super::scan::{KEYS_PAGE, listed, listed_with_types, page, query};
use crate::parse::Arguments;
use crate::publishing::reads_all_buckets;
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, and_then, number, refusal, syntax, written};

/// `SELECT index`
pub fn select(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let index = number(&arguments[1])?;
    match settings.redis().bucket_of(index) {
        Some(bucket) => settings.bucket = bucket,
        None if i32::try_from(index).is_err() => {
            let range = format!("{} and {}", i32::MIN, i32::MAX);
            return Err(Reply::error(format!("value is out of range, value must between {range}")));
        }
        None => return Err(Reply::error("DB index is out of range")),
    }
    settings.database = index;
    Ok(Step::Done(Reply::OK))
}

/// `DBSIZE`. It lists the bucket, unless that is the default one and no other has a key. The count of
/// the whole cluster is right then, and takes far less time.
pub fn dbsize(settings: &mut Settings, _: &Arguments) -> StepResult {
    if settings.bucket != DEFAULT_BUCKET || !reads_all_buckets(settings) || settings.watch.is_some()
    {
        return count_from(settings, String::new(), 0);
    }
    let first_key_from = |after: String| {
        let query = KeyQuery {
            bucket: None,
            prefix: Vec::new(),
            after,
            limit: 1,
            for_deletion: false,
            patience_ms: 0,
        };
        query.into_request(Some(KeyBounds::default()))
    };
    let behind_default = KeyBounds::cursor_at(&[DEFAULT_BUCKET.as_bytes(), &[1]].concat());
    Ok(Step::AskAll(
        vec![first_key_from(String::new()), first_key_from(behind_default)],
        Box::new(|answers, settings| {
            if !answers.iter().all(shows_no_other_bucket) {
                return count_from(settings, String::new(), 0);
            }
            Ok(Step::Ask(
                Request::Question(Question::Status),
                Box::new(|answer, _| Ok(Step::Done(Reply::Number(status(answer)?.keys as i64)))),
            ))
        }),
    ))
}

/// Whether a page of one key proves that its list is empty, or begins in the default bucket.
fn shows_no_other_bucket(answer: &Response) -> bool {
    let Response::ClusterAnswer(ClusterAnswer::Keys(page)) = answer else { return false };
    page.missing.is_empty()
        && page.keys.first().map_or(page.next.is_empty(), |it| it.info.bucket == DEFAULT_BUCKET)
}

fn count_from(settings: &Settings, after: String, before: usize) -> StepResult {
    Ok(Step::Ask(
        page(settings, b"*", after, KEYS_PAGE),
        Box::new(move |answer, settings| {
            let KeyPage { keys, next, .. } = listed(answer, settings)?;
            let count = before + keys.len();
            if next.is_empty() {
                Ok(Step::Done(Reply::Number(count as i64)))
            } else {
                count_from(settings, next, count)
            }
        }),
    ))
}

/// `FLUSHDB [ASYNC | SYNC]`: deletes the keys of the connection's bucket, page by page. It
/// stops when the client has gone.
pub fn flushdb(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    match &arguments[1..] {
        [] => {}
        [mode] if mode.eq_ignore_ascii_case(b"ASYNC") || mode.eq_ignore_ascii_case(b"SYNC") => {}
        _ => return Err(syntax()),
    }
    settings.deletes_in_pages = true;
    flush_from(settings, String::new(), false)
}

fn flush_from(settings: &Settings, after: String, has_deleted: bool) -> StepResult {
    let is_first_page = after.is_empty();
    let query = KeyQuery { for_deletion: true, ..query(settings, b"*", after, KEYS_PAGE) };
    Ok(Step::Ask(
        query.into_request(None),
        Box::new(move |answer, settings| {
            let TypedKeyPage { keys, next, .. } =
                listed_with_types(answer, settings).map_err(|error| match error {
                    Reply::Error(why) if has_deleted => {
                        Reply::Error(format!("UNKNOWN only some keys were deleted: {why}"))
                    }
                    other => other,
                })?;
            if settings.is_closing && !is_first_page {
                return Ok(abandoned());
            }
            let has_deleted = has_deleted || !keys.is_empty();
            let (plain, others) = keys.into_iter().partition(|it| it.types == KeyTypes::PLAIN);
            let names =
                |lines: Vec<TypedKey>| lines.into_iter().map(|it| it.info.key.into()).collect();
            let deleted = delete_together(settings, names(plain), names(others));
            and_then(deleted, settings, move |reply, settings| match reply {
                Reply::Error(_) => Err(reply),
                _ if next.is_empty() => Ok(Step::Done(Reply::OK)),
                _ => flush_from(settings, next, has_deleted),
            })
        }),
    ))
}

/// Deletes listed keys, the plain ones with one request as far as the node can.
fn delete_together(settings: &mut Settings, plain: Vec<Bytes>, others: Vec<Bytes>) -> StepResult {
    let is_quorum = settings.write.level.is_none_or(|level| level == Level::Quorum);
    let has_options = Consistency { level: None, ..settings.write } != Consistency::default();
    if plain.is_empty() || !is_quorum || has_options {
        return delete_each(settings, plain, others);
    }
    let request = DeleteKeys { bucket: settings.bucket.clone(), keys: plain.clone() };
    Ok(Step::Ask(
        Request::Cluster(ClusterRequest::Delete(request)),
        Box::new(move |answer, settings| match answer {
            Response::ClusterAnswer(ClusterAnswer::Deleted(keys)) if keys.unknown.is_empty() => {
                delete_each(settings, keys.split(plain).1, others)
            }
            // Such a delete may still arrive, so a repeated one could not make the outcome certain.
            Response::ClusterAnswer(ClusterAnswer::Deleted(keys)) => Err(Reply::Error(format!(
                "UNKNOWN only some keys were deleted: {} deletes were not confirmed in time; repeat \
                 the command",
                keys.unknown.len()
            ))),
            other => Err(refusal(other)),
        }),
    ))
}

/// Deletes listed keys with a request for each. Nothing has to be counted, so a plain key is
/// overwritten without a read.
fn delete_each(settings: &mut Settings, plain: Vec<Bytes>, others: Vec<Bytes>) -> StepResult {
    if plain.is_empty() {
        return delete_keys(settings, &others);
    }
    let delete = |name: Bytes| {
        let key = settings.key(&name)?;
        Ok(Request::Put(settings.put(key, None, Basis::Overwrite)))
    };
    Ok(Step::AskAll(
        plain.into_iter().map(delete).collect::<Result<_, Reply>>()?,
        Box::new(move |answers, settings| {
            answers.into_iter().try_for_each(|answer| written(answer).map(drop))?;
            delete_keys(settings, &others)
        }),
    ))
}
