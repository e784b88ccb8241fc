//! Merges the pages of a node's shards, each of which lists its own class of slots.

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{KeyBounds, KeyPage, TypedKey, TypedKeyPage};

/// The target size of one page's keys, in bytes. A page must fit into a frame.
const PAGE_BYTES: usize = 4 << 20;

/// Merges pages that begin at the same token. The result ends where the shortest of them does, or
/// earlier if it would have more than `limit` keys or too many bytes.
pub fn merge_pages(parts: Vec<TypedKeyPage>, limit: u32) -> TypedKeyPage {
    let order = Order {
        of_cursor: KeyPage::first_token,
        of_line: token_of,
        cursor_at: |token| token.0.to_string(),
    };
    merge(parts, limit, &order)
}

/// Like [`merge_pages`], for pages in byte order that begin at the same name.
pub fn merge_sorted_pages(parts: Vec<TypedKeyPage>, limit: u32) -> TypedKeyPage {
    let order = Order {
        of_cursor: KeyBounds::first_name,
        of_line: |line| line.info.name(),
        cursor_at: |name| KeyBounds::cursor_at(name),
    };
    merge(parts, limit, &order)
}

/// How keys and cursors map to positions of the type `P` in a list.
struct Order<P> {
    of_cursor: fn(&str) -> Option<P>,
    of_line: fn(&TypedKey) -> P,
    cursor_at: fn(&P) -> String,
}

fn merge<P: Ord + Clone>(parts: Vec<TypedKeyPage>, limit: u32, order: &Order<P>) -> TypedKeyPage {
    let ends = parts.iter().filter(|part| !part.next.is_empty());
    let mut end = ends.filter_map(|part| (order.of_cursor)(&part.next)).min();
    let mut lines = Vec::new();
    let mut missing = Vec::new();
    for part in parts {
        lines.extend(part.keys.into_iter().map(|line| ((order.of_line)(&line), line)));
        missing.extend(part.missing);
    }
    lines.sort_unstable();
    // Beyond the end, one shard's keys are missing. The next page lists that part again.
    lines.retain(|(at, _)| end.as_ref().is_none_or(|end| at < end));
    if let Some(cut) = first_beyond(&lines, limit as usize) {
        end = Some(lines[cut].0.clone());
        lines.truncate(cut);
    }
    missing.sort();
    missing.dedup();
    TypedKeyPage {
        keys: lines.into_iter().map(|(_, line)| line).collect(),
        next: end.as_ref().map_or_else(String::new, order.cursor_at),
        missing,
    }
}

fn token_of(line: &TypedKey) -> Token {
    Token::of(&Key::new(&line.info.bucket, &line.info.key).expect("a shard lists keys that it has"))
}

/// The index of the first key that does not fit on the page. The keys of one token are never split,
/// because a cursor is a token.
fn first_beyond<P: Eq>(lines: &[(P, TypedKey)], limit: usize) -> Option<usize> {
    let (mut bytes, mut begun) = (0, 0);
    for (at, (token, line)) in lines.iter().enumerate() {
        if lines[begun].0 != *token {
            begun = at;
        }
        bytes += line.info.bucket.len() + line.info.key.len();
        // The first token always fits, so that the list makes progress.
        if begun > 0 && (at >= limit || bytes > PAGE_BYTES) {
            return Some(begun);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::{KeyInfo, KeyTypes};

    use super::*;

    fn line(number: u32) -> TypedKey {
        let info =
            KeyInfo { bucket: "b".into(), key: number.to_string().into_bytes(), siblings: 1 };
        TypedKey { info, types: KeyTypes::PLAIN }
    }

    fn tokens(page: &TypedKeyPage) -> Vec<Token> {
        page.keys.iter().map(token_of).collect()
    }

    /// The keys that two shards have, in the order of the ring.
    fn shards(numbers: std::ops::Range<u32>) -> [Vec<TypedKey>; 2] {
        let mut all: Vec<_> = numbers.map(line).collect();
        all.sort_by_key(token_of);
        let (even, odd) = all.into_iter().partition(|line| token_of(line).slot().shard(2) == 0);
        [even, odd]
    }

    #[test]
    fn pages_of_shards_become_one_without_a_gap() {
        let [even, odd] = shards(0..100);
        let stop = token_of(&even[9]);
        let first = TypedKeyPage {
            keys: even[..10].to_vec(),
            next: KeyPage::cursor_after(stop),
            missing: vec!["b".into()],
        };
        let second =
            TypedKeyPage { keys: odd.clone(), next: String::new(), missing: vec!["b".into()] };
        let page = merge_pages(vec![first, second], 100);
        assert!(tokens(&page).is_sorted() && tokens(&page).iter().all(|token| *token <= stop));
        let expected = odd.iter().filter(|line| token_of(line) <= stop).count() + 10;
        assert_eq!((page.keys.len(), page.missing.len()), (expected, 1));
        assert_eq!(page.next, KeyPage::cursor_after(stop));
    }

    #[test]
    fn a_page_has_no_more_keys_than_were_asked_for() {
        let parts =
            || shards(0..100).map(|keys| TypedKeyPage { keys, ..TypedKeyPage::default() }).to_vec();
        let all = merge_pages(parts(), 100);
        assert_eq!((all.keys.len(), all.next.as_str()), (100, ""));
        let some = merge_pages(parts(), 7);
        assert_eq!(some.keys, all.keys[..7]);
        assert_eq!(some.next, token_of(&all.keys[7]).0.to_string(), "the next page begins there");
    }
}
