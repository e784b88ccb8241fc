//! The keys of a slot, ordered by (token, key), in a table.
//!
//! It is a hash table whose hash is the token itself. A key's *home* is the cell that its token points at, and homes
//! ascend with tokens. Keys lie in order, each at its home or behind it, and no cell in between is free. So a look-up
//! reads the home and a few cells behind it, and a walk reads the cells one after the other.
//!
//! The cells lie in blocks of one size, and the table grows by an eighth. So four fifths of the cells are full, and no
//! smaller tables leave holes in the process's memory that nothing else fits into.
//!
//! Anybody can find keys with nearby tokens, because the hash has no secret. These make long runs of full cells, so the
//! search in a run takes ever longer steps.
//!
//! Invariant: walks give what a sorted map would give. Not here: what is kept for a key (`held`).

use super::packed::PackedKey;
use crate::ring::{Slot, Token};

/// The bits of a token below its slot.
const WITHIN_SLOT: u32 = 50;
/// The cells of a block.
const BLOCK: usize = 8;
/// Most keys lie at most so many cells behind their home.
const NEAR: usize = 5;

/// The token of a free cell. A key may have it, too.
const FREE: Token = Token(u64::MAX);

/// A key with its value.
#[derive(Debug)]
struct Cell<V> {
    key: PackedKey,
    value: V,
}

/// The cell of a key, until the table changes.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) enum Lookup {
    /// The key is there.
    Taken(usize),
    /// It is not, and belongs there.
    Free(usize),
}

/// Some cells. Their tokens lie side by side, so that a search waits for memory once, and then for the cell that it found.
#[derive(Debug)]
struct Block<V> {
    tokens: [Token; BLOCK],
    cells: [Option<Cell<V>>; BLOCK],
}

/// A cell's contents while they are moved.
type Carried<V> = (Token, Option<Cell<V>>);

/// The fewest blocks that so many keys can be put into.
fn blocks_for(keys: usize) -> usize {
    keys.div_ceil(BLOCK / 8 * 7)
}

impl<V> Block<V> {
    fn new() -> Box<Self> {
        Box::new(Block { tokens: [FREE; BLOCK], cells: [const { None }; BLOCK] })
    }

    /// Moves the cells from one place to another by one, the first one in and the last one out.
    fn shift_right(&mut self, from: usize, to: usize, carried: &mut Carried<V>) {
        self.tokens[from..=to].rotate_right(1);
        self.cells[from..=to].rotate_right(1);
        std::mem::swap(&mut self.tokens[from], &mut carried.0);
        std::mem::swap(&mut self.cells[from], &mut carried.1);
    }

    /// The same in the other direction.
    fn shift_left(&mut self, from: usize, to: usize, carried: &mut Carried<V>) {
        self.tokens[from..=to].rotate_left(1);
        self.cells[from..=to].rotate_left(1);
        std::mem::swap(&mut self.tokens[to], &mut carried.0);
        std::mem::swap(&mut self.cells[to], &mut carried.1);
    }
}

/// The keys of one slot.
#[derive(Debug)]
pub(in crate::storage) struct OrderedTable<V> {
    /// The first token of the slot.
    first: u64,
    blocks: Vec<Box<Block<V>>>,
    /// The number of cells that tokens point at. A few cells follow them.
    homes: usize,
    len: usize,
    /// The memory of keys that do not fit into their cell.
    long_keys: usize,
}

impl<V> OrderedTable<V> {
    pub(in crate::storage) fn new(slot: Slot) -> Self {
        let first = u64::from(slot.number()) << WITHIN_SLOT;
        OrderedTable { first, blocks: Vec::new(), homes: 0, len: 0, long_keys: 0 }
    }

    pub(in crate::storage) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The memory that it takes, without that which values refer to.
    pub(in crate::storage) fn memory(&self) -> usize {
        self.blocks.len() * size_of::<Block<V>>() + self.long_keys
    }

    /// The memory that its keys need in a table that grows, where four fifths of the cells are full. Cells that deletes
    /// have freed do not count, because the next keys take them.
    pub(in crate::storage) fn needed_memory(&self) -> usize {
        self.len * (size_of::<Block<V>>() / BLOCK) * 5 / 4 + self.long_keys
    }

    /// The number of cells.
    fn capacity(&self) -> usize {
        self.blocks.len() * BLOCK
    }

    fn cell(&self, at: usize) -> Option<&Cell<V>> {
        self.blocks.get(at / BLOCK).and_then(|block| block.cells[at % BLOCK].as_ref())
    }

    fn token(&self, at: usize) -> Token {
        self.blocks.get(at / BLOCK).map_or(FREE, |block| block.tokens[at % BLOCK])
    }

    /// Whether a cell is taken by a key before this place in the order.
    fn is_before(&self, at: usize, token: Token, key: &[u8]) -> bool {
        let found = self.token(at);
        found < token
            || found == token && self.cell(at).is_some_and(|cell| cell.key.order(key).is_lt())
    }

    fn home(&self, token: Token) -> usize {
        let within = token.0.saturating_sub(self.first).min((1 << WITHIN_SLOT) - 1);
        ((u128::from(within) * self.homes as u128) >> WITHIN_SLOT) as usize
    }

    /// The first cell that is free or not before this place in the order.
    fn seek(&self, token: Token, key: &[u8]) -> usize {
        // All cells before the place are full, so a free one ends the search.
        let is_before = |at| self.is_before(at, token, key);
        let (mut from, mut step) = (self.home(token), 1);
        while is_before(from + step - 1) {
            from += step;
            step *= 2;
        }
        let mut until = from + step - 1;
        while from < until {
            let middle = from.midpoint(until);
            if is_before(middle) {
                from = middle + 1;
            } else {
                until = middle;
            }
        }
        from
    }

    /// The first cell that has no smaller token, if it is near the token's home; otherwise one before it. It takes no
    /// branch on what it reads, so the processor never guesses wrong and waits for several look-ups together.
    fn near(&self, token: Token) -> usize {
        let home = self.home(token);
        home + (home..home + NEAR).map(|at| usize::from(self.token(at) < token)).sum::<usize>()
    }

    /// Reads the place of the block that a look-up of this token will need. The result means nothing.
    pub(in crate::storage) fn prefetch_block(&self, token: Token) -> u64 {
        self.blocks
            .get(self.home(token) / BLOCK)
            .map_or(0, |block| std::ptr::from_ref(&**block).addr() as u64)
    }

    /// Reads the tokens that it will compare.
    pub(in crate::storage) fn prefetch_tokens(&self, token: Token) -> u64 {
        let home = self.home(token);
        self.token(home).0 ^ self.token(home + NEAR - 1).0
    }

    /// The key and the value that it will probably find.
    pub(in crate::storage) fn likely(&self, token: Token) -> Option<(&PackedKey, &V)> {
        self.cell(self.near(token)).map(|cell| (&cell.key, &cell.value))
    }

    /// The cell of a key.
    pub(in crate::storage) fn find(&self, token: Token, key: &[u8]) -> Lookup {
        let has = |at| self.token(at) == token && self.cell(at).is_some_and(|it| it.key.is(key));
        let near = self.near(token);
        if has(near) {
            return Lookup::Taken(near);
        }
        let at = self.seek(token, key);
        if has(at) { Lookup::Taken(at) } else { Lookup::Free(at) }
    }

    pub(in crate::storage) fn get(&self, token: Token, key: &[u8]) -> Option<&V> {
        self.at(self.find(token, key))
    }

    /// The value in the cell that [`Ordered::find`] found.
    pub(in crate::storage) fn at(&self, spot: Lookup) -> Option<&V> {
        match spot {
            Lookup::Taken(at) => self.cell(at).map(|cell| &cell.value),
            Lookup::Free(_) => None,
        }
    }

    /// The value in a cell that [`Ordered::find`] found taken.
    pub(in crate::storage) fn value_mut(&mut self, at: usize) -> &mut V {
        let cell = self.blocks[at / BLOCK].cells[at % BLOCK].as_mut();
        &mut cell.expect("the table did not change since").value
    }

    /// Adds a key that is not there, at the cell that [`Ordered::find`] found free.
    pub(in crate::storage) fn insert(&mut self, at: usize, token: Token, key: &[u8], value: V) {
        let mut at = at;
        if self.len >= self.capacity() / 8 * 7 {
            self.rebuild(self.blocks.len() + (self.blocks.len() / 8).max(1));
            at = self.seek(token, key);
        }
        let free = (at..self.capacity()).find(|at| self.cell(*at).is_none()).unwrap_or_else(|| {
            self.blocks.push(Block::new());
            self.capacity() - BLOCK
        });
        let key = PackedKey::new(key);
        self.long_keys += key.heap_bytes();
        self.len += 1;
        let mut carried = (token, Some(Cell { key, value }));
        while at <= free {
            let until = free.min(at | (BLOCK - 1));
            self.blocks[at / BLOCK].shift_right(at % BLOCK, until % BLOCK, &mut carried);
            at = until + 1;
        }
    }

    /// Removes the key in a cell that [`Ordered::find`] found taken.
    pub(in crate::storage) fn remove(&mut self, at: usize) -> V {
        let is_displaced =
            |at: &usize| self.cell(*at).is_some() && self.home(self.token(*at)) < *at;
        let mut last = at + (at + 1..self.capacity()).take_while(is_displaced).count();
        let mut carried = (FREE, None);
        loop {
            let from = at.max(last / BLOCK * BLOCK);
            self.blocks[last / BLOCK].shift_left(from % BLOCK, last % BLOCK, &mut carried);
            if from == at {
                break;
            }
            last = from - 1;
        }
        let cell: Cell<V> = carried.1.expect("the table did not change since");
        self.len -= 1;
        self.long_keys -= cell.key.heap_bytes();
        if self.len == 0 || self.len < self.capacity() / 4 {
            self.rebuild((self.len * 4 / 3).div_ceil(BLOCK));
        }
        cell.value
    }

    /// Makes room for so many more keys.
    pub(in crate::storage) fn reserve(&mut self, more: usize) {
        let blocks = blocks_for(self.len + more);
        if blocks > self.blocks.len() {
            self.rebuild(blocks);
        }
    }

    /// Gives memory back, if there is much more than the keys need.
    pub(in crate::storage) fn shrink_to_fit(&mut self) {
        let blocks = blocks_for(self.len);
        if self.len == 0 || self.blocks.len() > blocks + (blocks / 8).max(1) {
            self.rebuild(blocks);
        }
    }

    /// Spreads all keys over so many blocks.
    fn rebuild(&mut self, blocks: usize) {
        let cells = self.blocks.iter_mut().flat_map(|block| {
            let Block { tokens, cells } = &mut **block;
            tokens.iter_mut().zip(cells)
        });
        let take = |(token, cell): (&mut Token, &mut Option<Cell<V>>)| {
            cell.take().map(|cell| (std::mem::replace(token, FREE), cell))
        };
        let cells: Vec<(Token, Cell<V>)> = cells.filter_map(take).collect();
        self.blocks.truncate(blocks);
        self.blocks.reserve_exact(blocks - self.blocks.len());
        self.blocks.resize_with(blocks, Block::new);
        self.homes = self.capacity() - self.capacity() / 16;
        let mut next = 0;
        for (token, cell) in cells {
            let at = self.home(token).max(next);
            if at == self.capacity() {
                self.blocks.push(Block::new());
            }
            let block = &mut self.blocks[at / BLOCK];
            (block.tokens[at % BLOCK], block.cells[at % BLOCK]) = (token, Some(cell));
            next = at + 1;
        }
    }

    /// All keys behind a place in the order, or all.
    pub(in crate::storage) fn walk<'a>(
        &'a self,
        after: Option<(Token, &[u8])>,
    ) -> impl Iterator<Item = (Token, &'a PackedKey, &'a V)> + use<'a, V> {
        let from = match after {
            Some((token, key)) => match self.find(token, key) {
                Lookup::Taken(at) => at + 1,
                Lookup::Free(at) => at,
            },
            None => 0,
        };
        let cells = (from..self.capacity()).filter_map(|at| Some((self.token(at), self.cell(at)?)));
        cells.map(|(token, cell)| (token, &cell.key, &cell.value))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use proptest::prelude::*;

    type Table = (OrderedTable<u32>, BTreeMap<(Token, Vec<u8>), u32>);

    fn change((table, model): &mut Table, token: Token, key: &[u8], value: Option<u32>) {
        let before = match (table.find(token, key), value) {
            (Lookup::Taken(at), Some(value)) => Some(std::mem::replace(table.value_mut(at), value)),
            (Lookup::Taken(at), None) => Some(table.remove(at)),
            (Lookup::Free(at), Some(value)) => {
                table.insert(at, token, key, value);
                None
            }
            (Lookup::Free(_), None) => None,
        };
        let place = (token, key.to_vec());
        let expected = match value {
            Some(value) => model.insert(place, value),
            None => model.remove(&place),
        };
        assert_eq!(before, expected);
    }

    fn assert_same((table, model): &Table, after: Option<(Token, &[u8])>) {
        let found = table
            .walk(after)
            .map(|(token, key, value)| ((token, key.to_bytes().into_owned()), *value));
        let expected = model.iter().map(|((token, key), value)| ((*token, key.clone()), *value));
        let expected = expected
            .filter(|(place, _)| after.is_none_or(|after| (place.0, place.1.as_slice()) > after));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
        assert_eq!(table.is_empty(), model.is_empty());
    }

    proptest! {
        #[test]
        fn it_is_a_sorted_map(
            changes in prop::collection::vec((0..40_u64, 0..4_u8, prop::option::of(any::<u32>())), 0..600),
            spread in 0..50_u32,
            after in 0..40_u64,
        ) {
            let slot = Slot::new(5).expect("a slot");
            let token = |near: u64| Token((5 << WITHIN_SLOT) + (near << spread));
            let mut both = (OrderedTable::new(slot), BTreeMap::new());
            for (near, key, value) in changes {
                change(&mut both, token(near), &[key], value);
            }
            assert_same(&both, None);
            assert_same(&both, Some((token(after), &[1])));
        }
    }

    #[test]
    fn it_stays_full_while_it_grows_and_gives_memory_back() {
        let slot = Slot::FIRST;
        let mut both = (OrderedTable::new(slot), BTreeMap::new());
        let token = |number: u64| Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 14);
        for number in 0..3000 {
            change(&mut both, token(number), b"key", Some(1));
            let cells = both.0.capacity();
            assert!(cells <= (number as usize + 1) * 4 / 3 + 8, "{cells} cells for {number} keys");
        }
        assert_same(&both, None);
        for number in 0..3000 {
            change(&mut both, token(number), b"key", None);
        }
        assert_eq!(both.0.memory(), 0);
    }

    #[test]
    fn room_for_many_keys_is_made_at_once_and_given_back_if_few_come() {
        for count in [1, 7, 8, 100, 1000] {
            let mut both = (OrderedTable::new(Slot::FIRST), BTreeMap::new());
            both.0.reserve(count);
            let room = both.0.capacity();
            let token = |number: usize| Token(number as u64 * ((1 << WITHIN_SLOT) / count as u64));
            for number in 0..count {
                change(&mut both, token(number), b"key", Some(1));
                assert_eq!(both.0.capacity(), room, "{number} of {count} keys");
            }
            assert!(room <= count * 8 / 7 + BLOCK, "{room} cells for {count} keys");
            both.0.reserve(10 * count + 20);
            both.0.shrink_to_fit();
            assert_same(&both, None);
            assert!(both.0.capacity() <= count * 9 / 7 + 2 * BLOCK);
        }
        let mut none: OrderedTable<u32> = OrderedTable::new(Slot::FIRST);
        none.reserve(5);
        none.shrink_to_fit();
        assert_eq!(none.memory(), 0);
    }
}
