//! The keys of a slot, in a hash table that is also ordered by (token, key).
//!
//! The table uses linear probing with the token as an order-preserving hash. A key's *home* is the
//! cell that its token maps to, so homes ascend with tokens. Keys are stored in order, each at its
//! home or after it, with no free cell in between. A look-up therefore reads the home and a few
//! following cells, and an ordered walk reads the cells sequentially.
//!
//! Cells are allocated in blocks of one size, and the table grows by an eighth at a time. This
//! keeps the load factor near four fifths, and avoids the heap fragmentation that freed tables of
//! many sizes would cause.
//!
//! The hash is not keyed, so anyone can construct keys with nearby tokens, which form long
//! sequences of full cells. The search within a sequence is exponential to keep such look-ups fast.
//!
//! Invariant: a walk gives the same result as a sorted map. Not here: what is stored for a key
//! (`entry`).

use ringdove_protocol::ring::{Slot, Token};

use super::packed::PackedKey;

/// The number of a token's low bits that are not its slot number.
const WITHIN_SLOT: u32 = 50;
/// The number of cells in a block.
const BLOCK: usize = 8;
/// Most keys are within this many cells of their home.
const NEAR: usize = 5;

/// The token of a free cell. A real key may have the same token.
const FREE: Token = Token(u64::MAX);

/// A key with its value.
#[derive(Debug)]
struct Cell<V> {
    key: PackedKey,
    value: V,
}

/// The result of looking up a key. It is valid until the table changes.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) enum Lookup {
    /// The key is in this cell.
    Taken(usize),
    /// The key is absent, and would be inserted at this cell.
    Free(usize),
}

/// A block of cells. The tokens are contiguous, so that a search has one cache miss for the tokens
/// and one for the cell that it finds.
#[derive(Debug)]
struct Block<V> {
    tokens: [Token; BLOCK],
    cells: [Option<Cell<V>>; BLOCK],
}

/// A cell's contents while they are moved.
type Carried<V> = (Token, Option<Cell<V>>);

/// The minimum number of blocks that hold this many keys without growing.
fn blocks_for(keys: usize) -> usize {
    keys.div_ceil(BLOCK / 8 * 7)
}

impl<V> Block<V> {
    fn new() -> Box<Self> {
        Box::new(Block { tokens: [FREE; BLOCK], cells: [const { None }; BLOCK] })
    }

    /// Shifts the cells `from..=to` right by one. `carried` enters at `from`, and receives the cell
    /// that leaves at `to`.
    fn shift_right(&mut self, from: usize, to: usize, carried: &mut Carried<V>) {
        self.tokens[from..=to].rotate_right(1);
        self.cells[from..=to].rotate_right(1);
        std::mem::swap(&mut self.tokens[from], &mut carried.0);
        std::mem::swap(&mut self.cells[from], &mut carried.1);
    }

    /// Shifts the cells `from..=to` left by one. `carried` enters at `to`, and receives the cell
    /// that leaves at `from`.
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
    /// The number of cells that tokens map to. A few overflow cells follow them.
    homes: usize,
    len: usize,
    /// No cell from this one on has a key. A slot is copied in the order of its keys, and each page
    /// would otherwise walk through all free cells behind them.
    end: usize,
    /// The memory of keys that do not fit into their cell.
    long_keys: usize,
}

impl<V> OrderedTable<V> {
    pub(in crate::storage) fn new(slot: Slot) -> Self {
        let first = u64::from(slot.number()) << WITHIN_SLOT;
        OrderedTable { first, blocks: Vec::new(), homes: 0, len: 0, end: 0, long_keys: 0 }
    }

    /// The allocated memory, excluding what the values point to.
    pub(in crate::storage) fn memory(&self) -> usize {
        self.blocks.len() * size_of::<Block<V>>() + self.long_keys
    }

    /// The memory that the keys need at the typical load factor of four fifths. Cells that deletes
    /// have freed are not counted, because new keys will reuse them.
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

    /// Whether cell `at` holds a key that sorts before (`token`, `key`).
    fn is_before(&self, at: usize, token: Token, key: &[u8]) -> bool {
        let found = self.token(at);
        found < token
            || found == token && self.cell(at).is_some_and(|cell| cell.key.order(key).is_lt())
    }

    fn home(&self, token: Token) -> usize {
        let within = token.0.saturating_sub(self.first).min((1 << WITHIN_SLOT) - 1);
        ((u128::from(within) * self.homes as u128) >> WITHIN_SLOT) as usize
    }

    /// The first cell, from the token's home on, that is free or does not sort before the key.
    fn seek(&self, token: Token, key: &[u8]) -> usize {
        // Exponential search, then binary search. All cells between the home and the key's position
        // are full, so a free cell ends the search.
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

    /// The first cell whose token is not smaller, if that cell is near the token's home, and
    /// otherwise an earlier cell. The code is branch-free, so that there are no mispredictions and
    /// the cache misses of several look-ups overlap.
    fn near(&self, token: Token) -> usize {
        let home = self.home(token);
        home + (home..home + NEAR).map(|at| usize::from(self.token(at) < token)).sum::<usize>()
    }

    /// Loads the pointer to the block that a look-up of this token will need. The result is
    /// meaningless.
    pub(in crate::storage) fn prefetch_block(&self, token: Token) -> u64 {
        self.blocks
            .get(self.home(token) / BLOCK)
            .map_or(0, |block| std::ptr::from_ref(&**block).addr() as u64)
    }

    /// Loads the tokens that a look-up of this token will compare. The result is meaningless.
    pub(in crate::storage) fn prefetch_tokens(&self, token: Token) -> u64 {
        let home = self.home(token);
        self.token(home).0 ^ self.token(home + NEAR - 1).0
    }

    /// The key and value that a look-up of this token will probably find.
    pub(in crate::storage) fn likely(&self, token: Token) -> Option<(&PackedKey, &V)> {
        self.cell(self.near(token)).map(|cell| (&cell.key, &cell.value))
    }

    /// Looks up a key.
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

    /// The value in the cell that [`OrderedTable::find`] found.
    pub(in crate::storage) fn at(&self, spot: Lookup) -> Option<&V> {
        match spot {
            Lookup::Taken(at) => self.cell(at).map(|cell| &cell.value),
            Lookup::Free(_) => None,
        }
    }

    /// The value in a cell that [`OrderedTable::find`] found taken.
    pub(in crate::storage) fn value_mut(&mut self, at: usize) -> &mut V {
        let cell = self.blocks[at / BLOCK].cells[at % BLOCK].as_mut();
        &mut cell.expect("the table did not change since").value
    }

    /// Inserts an absent key at the position that [`OrderedTable::find`] returned.
    pub(in crate::storage) fn insert(&mut self, at: usize, token: Token, key: &[u8], value: V) {
        let mut at = at;
        if self.len >= self.capacity() / 8 * 7 {
            self.rebuild(self.blocks.len() + (self.blocks.len() / 8).max(1));
            // The rebuild has moved the keys, so the caller's position is stale.
            at = self.seek(token, key);
        }
        let free = (at..self.capacity()).find(|at| self.cell(*at).is_none()).unwrap_or_else(|| {
            self.blocks.push(Block::new());
            self.capacity() - BLOCK
        });
        let key = PackedKey::new(key);
        self.long_keys += key.heap_bytes();
        self.len += 1;
        self.end = self.end.max(free + 1);
        let mut carried = (token, Some(Cell { key, value }));
        while at <= free {
            let until = free.min(at | (BLOCK - 1));
            self.blocks[at / BLOCK].shift_right(at % BLOCK, until % BLOCK, &mut carried);
            at = until + 1;
        }
    }

    /// Removes the key in a cell that [`OrderedTable::find`] found taken.
    pub(in crate::storage) fn remove(&mut self, at: usize) -> V {
        // Backward-shift deletion: a look-up stops at a free cell, so the keys that were pushed
        // past this cell must move back.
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

    /// Removes the keys for which `keeps` is false.
    pub(in crate::storage) fn retain(
        &mut self,
        mut keeps: impl FnMut(Token, &PackedKey, &V) -> bool,
    ) {
        let before = self.len;
        for Block { tokens, cells } in self.blocks.iter_mut().map(Box::as_mut) {
            for (token, cell) in tokens.iter_mut().zip(cells) {
                if let Some(gone) = cell.take_if(|it| !keeps(*token, &it.key, &it.value)) {
                    *token = FREE;
                    self.len -= 1;
                    self.long_keys -= gone.key.heap_bytes();
                }
            }
        }
        // The free cells would end the search for the keys behind them.
        if self.len < before {
            self.rebuild(blocks_for(self.len));
        }
    }

    /// Redistributes all keys over this number of blocks.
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
        // Keys only move right of their home, so leave overflow cells at the end.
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
        self.end = next;
    }

    /// The keys that sort after `after`, or all keys, in order.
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
        let cells = (from..self.end).filter_map(|at| Some((self.token(at), self.cell(at)?)));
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
        let position = (token, key.to_vec());
        let expected = match value {
            Some(value) => model.insert(position, value),
            None => model.remove(&position),
        };
        assert_eq!(before, expected);
    }

    fn assert_same((table, model): &Table, after: Option<(Token, &[u8])>) {
        let found = table
            .walk(after)
            .map(|(token, key, value)| ((token, key.to_bytes().into_owned()), *value));
        let expected = model.iter().map(|((token, key), value)| ((*token, key.clone()), *value));
        let expected = expected.filter(|(position, _)| {
            after.is_none_or(|after| (position.0, position.1.as_slice()) > after)
        });
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
        assert_eq!(table.len == 0, model.is_empty());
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
}
