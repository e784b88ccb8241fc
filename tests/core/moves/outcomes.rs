//! Counts of events in histories, which show that something happened.

/// The events of a history. They distinguish a correct history from one in which nothing happened.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outcomes {
    pub reads: usize,
    pub moves: usize,
    pub gains: usize,
    pub losses: usize,
    pub retries: usize,
    /// Gains of a set that was not whole yet.
    pub regained: usize,
    pub drops: usize,
    pub reborn: usize,
}

impl Outcomes {
    pub fn add(&mut self, more: &Outcomes) {
        let Outcomes { reads, moves, gains, losses, retries, regained, drops, reborn } = more;
        self.reads += reads;
        self.moves += moves;
        self.gains += gains;
        self.losses += losses;
        self.retries += retries;
        self.regained += regained;
        self.drops += drops;
        self.reborn += reborn;
    }
}
