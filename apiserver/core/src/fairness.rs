//! Priority and fairness: who waits when more is asked than can be answered at once.
//!
//! Problem. One client that lists everything in a loop must not keep nodes from renewing their leases.
//! Idea.    Requests take seats. [`schema`] sorts them into priority levels and, within a level, into flows, such as a user's.
//!          Each level has a share of the seats, part of which others may use while it doesn't; a seat that becomes free goes
//!          to the level that uses the least of its share, and there to the flow that was served the least.
//!
//! Invariants
//!   P1  No more seats are taken than there are, but for levels that are exempt, and no level borrows more than it may.
//!   P2  The part of a level's share that it doesn't lend is free for it whenever it isn't used by itself.
//!   P3  Of two flows that always have requests waiting, neither is served more than one request ahead of the other.
//!   P4  Every queue is bounded; who finds it full is refused at once.
//! Source: KEP-1040. Unlike there, flows have queues of their own, and seats are lent at once, not every ten seconds.

pub mod census;
pub mod schema;

use std::collections::{BTreeMap, VecDeque};

/// What a level may do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    /// Its share, in seats; `None` if nothing is held against it.
    pub seats: Option<u32>,
    /// How many of them others may use while it doesn't.
    pub lends: u32,
    /// How many it may use beyond its share; `None`: all that others lend.
    pub borrows: Option<u32>,
    /// Requests of one flow that may wait; 0 if none may.
    pub waits_of_flow: usize,
    /// Requests of the level that may wait.
    pub waits: usize,
}

/// Whose turn it is: a level and a flow.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Turn {
    /// The priority level's name.
    pub level: String,
    /// What tells apart the flows of a level.
    pub flow: String,
}

impl Turn {
    /// The name of the flow schema that has sorted it.
    #[must_use]
    pub fn schema(&self) -> &str {
        self.flow.split('/').next().unwrap_or_default()
    }
}

/// What a request is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Go on.
    Run,
    /// Wait until its ticket comes up.
    Wait,
    /// Come back later.
    Refuse,
}

#[derive(Debug, Default)]
struct Flow {
    /// Seats that it was given, as the level's clock counts them.
    served: u64,
    running: usize,
    /// Tickets, and how many seats each wants.
    waiting: VecDeque<(u64, u32)>,
}

#[derive(Debug, Default)]
struct Level {
    limits: Limits,
    running: u32,
    waiting: usize,
    /// How far the foremost flow was served: who begins to wait does so here, and has no claim from the times when he didn't.
    clock: u64,
    flows: BTreeMap<String, Flow>,
}

impl Level {
    /// Seats that only this level may take.
    fn reserved(&self) -> u32 {
        let kept = self.limits.seats.map_or(0, |seats| seats.saturating_sub(self.limits.lends));
        kept.saturating_sub(self.running)
    }

    /// The flow whose turn it is, and what its request wants. Of those that were served alike, it has waited longest.
    fn next(&self) -> Option<(&String, u32)> {
        let waiting = self.flows.iter().filter_map(|(name, flow)| Some((flow.served, *flow.waiting.front()?, name)));
        waiting.min().map(|(_, (_, seats), name)| (name, seats))
    }

    /// The part of its share that it uses, in thousandths.
    fn load(&self) -> u64 {
        u64::from(self.running) * 1000 / u64::from(self.limits.seats.unwrap_or(0).max(1))
    }

    fn give(&mut self, flow: &str, seats: u32) {
        self.running += seats;
        if let Some(flow) = self.flows.get_mut(flow) {
            flow.running += 1;
            // By one seat: who comes next doesn't pay for another's wide request.
            self.clock = self.clock.max(flow.served + 1);
            flow.served += u64::from(seats);
        }
    }
}

/// The seats, and who has them.
#[derive(Debug, Default)]
pub struct Seats {
    all: u32,
    levels: BTreeMap<String, Level>,
}

impl Seats {
    /// Changes the levels; who runs or waits goes on. `all`: seats there are. Shares are rounded up, so there are more if a level
    /// couldn't have its share beside what the others keep (P2). Returns the tickets of those that may run now.
    pub fn set(&mut self, all: u32, limits: BTreeMap<String, Limits>) -> Vec<u64> {
        let kept = limits.values().filter_map(|level| Some(level.seats?.saturating_sub(level.lends)));
        let lent_max = limits.values().map(|level| level.lends).max().unwrap_or(0);
        self.all = all.max(kept.fold(lent_max, u32::saturating_add));
        self.levels.retain(|name, level| limits.contains_key(name) || !level.flows.is_empty());
        // One that is gone stays for its last requests, and lends all: its share is the others' now.
        self.levels.values_mut().for_each(|level| level.limits.lends = level.limits.seats.unwrap_or(0));
        for (name, limits) in limits {
            self.levels.entry(name).or_default().limits = limits;
        }
        self.admit()
    }

    /// How many seats a request has that wants so many: no more than its level's share, or it might wait for ever.
    pub fn width(&self, level: &str, wants: u32) -> u32 {
        let share = self.levels.get(level).and_then(|level| level.limits.seats);
        wants.min(share.unwrap_or(wants)).max(1)
    }

    /// Whether a request may run now (P1, P2). What is left beyond the levels' own goes to the one with the least load: others
    /// let it wait for as many as it wants.
    fn may_run(&self, name: &str, level: &Level, seats: u32) -> bool {
        let is_last = |(other, waiting): (&String, &Level)| {
            // One that waits for its own limit has no use for what is free.
            let is_capped = || waiting.next().is_some_and(|(_, seats)| seats > waiting.allowed());
            other == name || waiting.waiting == 0 || waiting.load() >= level.load() || is_capped()
        };
        seats <= self.free(name) && (seats <= level.reserved() || self.levels.iter().all(is_last))
    }

    /// Seats that a level may take now.
    fn free(&self, name: &str) -> u32 {
        let running: u32 = self.levels.values().filter(|level| level.limits.seats.is_some()).map(|l| l.running).sum();
        let reserved: u32 = self.levels.iter().filter(|(other, _)| *other != name).map(|(_, l)| l.reserved()).sum();
        let allowed = self.levels.get(name).map_or(u32::MAX, Level::allowed);
        self.all.saturating_sub(running).saturating_sub(reserved).min(allowed)
    }

    /// A request comes, with its [`Seats::width`]. Its ticket is returned by [`Seats::leave`] when it has waited long enough.
    pub fn arrive(&mut self, turn: &Turn, seats: u32, ticket: u64) -> Verdict {
        let has_room = self.levels.get(&turn.level).is_some_and(|level| {
            level.limits.seats.is_none() || (level.waiting == 0 && self.may_run(&turn.level, level, seats))
        });
        // A level that is gone meanwhile holds nothing against anybody.
        let Some(level) = self.levels.get_mut(&turn.level) else { return Verdict::Run };
        let flow = level.flows.entry(turn.flow.clone()).or_default();
        if flow.waiting.is_empty() {
            flow.served = flow.served.max(level.clock);
        }
        if has_room {
            level.give(&turn.flow, seats);
            return Verdict::Run;
        }
        if flow.waiting.len() >= level.limits.waits_of_flow || level.waiting >= level.limits.waits {
            level.forget(&turn.flow);
            return Verdict::Refuse;
        }
        flow.waiting.push_back((ticket, seats));
        level.waiting += 1;
        Verdict::Wait
    }

    /// A request that ran is done; returns the tickets of those that may run now.
    pub fn leave(&mut self, turn: &Turn, seats: u32) -> Vec<u64> {
        if let Some(level) = self.levels.get_mut(&turn.level) {
            level.running = level.running.saturating_sub(seats);
            if let Some(flow) = level.flows.get_mut(&turn.flow) {
                flow.running = flow.running.saturating_sub(1);
            }
            level.forget(&turn.flow);
        }
        self.admit()
    }

    /// A request waits no longer; returns the tickets of those that may run now. `None` if it didn't wait: it may run, and must
    /// leave.
    pub fn give_up(&mut self, turn: &Turn, ticket: u64) -> Option<Vec<u64>> {
        let level = self.levels.get_mut(&turn.level)?;
        let flow = level.flows.get_mut(&turn.flow)?;
        let at = flow.waiting.iter().position(|(waiting, _)| *waiting == ticket)?;
        flow.waiting.remove(at);
        level.waiting -= 1;
        level.forget(&turn.flow);
        Some(self.admit())
    }

    /// Gives free seats to those who wait.
    fn admit(&mut self) -> Vec<u64> {
        let mut admitted = Vec::new();
        loop {
            let fits = |(name, level): (&String, &Level)| {
                let (flow, seats) = level.next()?;
                self.may_run(name, level, seats).then(|| (level.load(), name.clone(), flow.clone()))
            };
            let Some((_, name, flow)) = self.levels.iter().filter_map(fits).min() else { return admitted };
            let Some(level) = self.levels.get_mut(&name) else { return admitted };
            let Some((ticket, seats)) = level.flows.get_mut(&flow).and_then(|flow| flow.waiting.pop_front()) else {
                return admitted;
            };
            level.waiting -= 1;
            level.give(&flow, seats);
            admitted.push(ticket);
        }
    }
}

impl Level {
    /// Seats that it may take yet, however many are free.
    fn allowed(&self) -> u32 {
        let most = self.limits.seats.zip(self.limits.borrows).map(|(own, more)| own.saturating_add(more));
        most.map_or(u32::MAX, |most| most.saturating_sub(self.running))
    }

    /// A flow that has nothing here leaves no trace.
    fn forget(&mut self, name: &str) {
        if self.flows.get(name).is_some_and(|flow| flow.running == 0 && flow.waiting.is_empty()) {
            self.flows.remove(name);
        }
    }
}

#[cfg(test)]
mod tests;
