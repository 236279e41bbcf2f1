//! Journals in the simulation: the connections between owners and members, changes of members, and takeovers.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::Rng as _;

use super::super::journal::{
    JournalMember, JournalRefusal, JournalRow, MemberReport, MemberState, SearchStep, Sequence, TailAnswer, TailSearch,
    choose_members,
};
use super::super::{Epoch, Event, Incarnation, ShardId};
use super::bucket::WriteOp;
use super::cluster::{BucketRequest, ScheduledEvent, SimulatedCluster};
use super::host::{HostInput, OpenShard};
use super::mutation::Mutation;
use super::workload::PUT_ATTEMPTS;

/// A member that has not answered for this time counts as failed (ms).
const MEMBER_TIMEOUT_MS: u64 = 300;
/// Limit for the question of a new owner (ms).
const READ_TIMEOUT_MS: u64 = 500;
/// Limit for an opening (ms).
const OPEN_TIMEOUT_MS: u64 = 15_000;

/// A message between an owner and a member, or a timer of the owner.
#[derive(Clone, Debug)]
pub(super) struct JournalInput {
    /// Index of the sender.
    from: usize,
    /// The process that the message is for. Another one refuses it.
    to: Option<Incarnation>,
    shard: ShardId,
    /// Epoch of the owner.
    epoch: Epoch,
    message: JournalMessage,
}

#[derive(Clone, Debug)]
enum JournalMessage {
    Join {
        joined: Sequence,
    },
    Append {
        joined: Sequence,
        durable: Sequence,
        write: (Sequence, WriteOp),
    },
    Held {
        member: Incarnation,
        joined: Sequence,
        held: Sequence,
    },
    Refused {
        member: Incarnation,
        joined: Sequence,
    },
    Read {
        request: u64,
        owner: Epoch,
        after: Sequence,
    },
    Tail {
        request: u64,
        member: Incarnation,
        answer: TailAnswer<WriteOp>,
    },
    /// The time for the members' answers is over.
    Unanswered {
        request: u64,
    },
    /// A newer owner is known, so the opening fails.
    Deposed {
        request: u64,
    },
    Flush,
}

impl JournalInput {
    pub(super) fn flush(from: usize, shard: ShardId, epoch: Epoch) -> Self {
        Self { from, to: None, shard, epoch, message: JournalMessage::Flush }
    }
}

/// The opening of a shard whose previous owner had journal members.
#[derive(Debug)]
pub(super) struct Takeover {
    epoch: Epoch,
    row: JournalRow,
    search: TailSearch,
    /// Number of the last round of questions. Answers to earlier ones do not count.
    request: u64,
    began: u64,
    last: Sequence,
    /// End of the log before the recovery.
    end: usize,
    /// Writes of the recovery, in one list for each request to the bucket.
    unwritten: Vec<Vec<(Sequence, WriteOp)>>,
}

impl OpenShard {
    /// The writes up to this one are acknowledged.
    pub(super) fn acknowledged(&self, mutation: Option<Mutation>) -> Sequence {
        let held_by = |members: &[Incarnation]| {
            members.iter().map(|member| self.held.get(member).copied().unwrap_or(0)).min().unwrap_or(0)
        };
        let durable = self.journal.durable_sequence();
        match mutation {
            Some(Mutation::MembersCountEarly) => durable.max(held_by(&self.newest_members)),
            Some(Mutation::OldMembersSuffice) if !self.journal.may_change() => durable.max(held_by(&self.old_members)),
            _ => self.journal.acknowledged(),
        }
    }

    /// Names other members. Returns the write and the members that have to join.
    fn name(&mut self, members: Vec<JournalMember>) -> ((Sequence, WriteOp), Vec<JournalMember>) {
        let row = (!members.is_empty()).then(|| JournalRow { epoch: self.epoch, members: members.clone() });
        let write = self.write(WriteOp::Members(row));
        let joining = self.journal.named(write.0, &members);
        self.has_members = !members.is_empty();
        let named = members.iter().map(|member| member.incarnation).collect();
        self.old_members = std::mem::replace(&mut self.newest_members, named);
        (write, joining)
    }
}

impl SimulatedCluster {
    /// Sends a message over a connection that keeps the order, or loses it.
    fn send_journal(&mut self, from: usize, to: usize, input: JournalInput) {
        let lost = self.random.random_range(0..1_000) < self.conditions.loss;
        if lost || self.disconnected[from][to] {
            return;
        }
        let earliest = self.time + 1 + self.random.random_range(0..=5);
        let arrival = self.journal_arrivals.entry((from, to, input.shard)).or_default();
        *arrival = earliest.max(*arrival);
        let after = *arrival - self.time;
        self.push(after, ScheduledEvent::HostInput { host: to, input: HostInput::Journal(input) });
    }

    fn send_to_member(
        &mut self,
        from: usize,
        to: &JournalMember,
        shard: ShardId,
        epoch: Epoch,
        message: JournalMessage,
    ) {
        let Some(host) = self.hosts.iter().position(|host| host.address == to.address) else { return };
        self.send_journal(from, host, JournalInput { from, to: Some(to.incarnation), shard, epoch, message });
    }

    /// Sends a write to all journal members of a shard.
    pub(super) fn send_to_members(&mut self, index: usize, shard: ShardId, write: &(Sequence, WriteOp)) {
        let forgotten_when_sent = self.mutation == Some(Mutation::ForgottenWhenSent);
        let Some(handle) = self.hosts[index].handles.get(&shard) else { return };
        let epoch = handle.epoch;
        let last = handle.last;
        let durable = if forgotten_when_sent { last - 1 } else { handle.journal.durable_sequence() };
        let members: Vec<_> = handle.journal.followers().map(|(member, joined)| (member.clone(), joined)).collect();
        for (member, joined) in members.into_iter().filter(|(_, joined)| *joined < write.0) {
            let message = JournalMessage::Append { joined, durable, write: write.clone() };
            self.send_to_member(index, &member, shard, epoch, message);
        }
    }

    /// Removes unresponsive members, names others, and writes to the bucket what waits for it.
    pub(super) fn maintain_journals(&mut self, index: usize) {
        if !self.journal {
            return;
        }
        let time = self.time;
        let own = self.hosts[index].incarnation();
        let Some(view) = self.hosts[index].node.as_ref().map(|node| node.view().clone()) else { return };
        let shards: Vec<_> = self.hosts[index].handles.keys().copied().filter(|shard| *shard != 0).collect();
        for shard in shards {
            let Some(handle) = self.hosts[index].handles.get_mut(&shard) else { continue };
            if !handle.active || handle.stopping {
                continue;
            }
            let late = handle.unacknowledged.front().filter(|record| time > record.since + MEMBER_TIMEOUT_MS);
            if let Some(late) = late.map(|late| late.sequence) {
                for (member, joined) in handle.journal.lagging(late) {
                    handle.journal.failed(member, joined);
                }
            }
            if let Some(members) = handle.journal.next_members(&view, shard, &[own]) {
                self.name_members(index, shard, members);
            }
            let waits = self.hosts[index].handles.get(&shard).is_some_and(|handle| !handle.journal.acknowledges());
            if waits && self.hosts[index].handles.get(&shard).is_some_and(|handle| !handle.queue.is_empty()) {
                self.flush(index, shard);
            }
        }
    }

    fn name_members(&mut self, index: usize, shard: ShardId, members: Vec<JournalMember>) {
        let Some(handle) = self.hosts[index].handles.get_mut(&shard) else { return };
        let epoch = handle.epoch;
        let (write, joining) = handle.name(members);
        let joined = write.0;
        if self.mutation == Some(Mutation::RowOvertakes) {
            handle.queue.pop_back();
            self.put(index, shard, epoch, vec![write.clone()]);
        }
        self.trace_event(|| format!("{index} names {write:?} for shard {shard}"));
        for member in joining {
            self.send_to_member(index, &member, shard, epoch, JournalMessage::Join { joined });
        }
        self.send_to_members(index, shard, &write);
    }

    /// Removes the members of a shard that is handed over: the bucket has everything.
    pub(super) fn remove_members(&mut self, index: usize, shard: ShardId) {
        let Some(handle) = self.hosts[index].handles.get_mut(&shard) else { return };
        handle.journal.close();
        if std::mem::take(&mut handle.has_members) {
            handle.write(WriteOp::Members(None));
        }
    }

    /// Frees memory that a correct new owner does not need.
    pub(super) fn forget_old_tails(&mut self, index: usize) {
        if self.mutation == Some(Mutation::RowKept) {
            return;
        }
        let Some(view) = self.hosts[index].node.as_ref().map(|node| node.view().clone()) else { return };
        self.hosts[index].journal_waits.observe(&view);
        if self.mutation == Some(Mutation::FilesDeletedEarly) {
            self.hosts[index].inherited = Default::default();
        }
        for (shard, owned) in &view.shards {
            self.hosts[index].tails.forget_before(*shard, owned.epoch);
            self.hosts[index].inherited.forget_before(*shard, owned.epoch);
        }
    }

    pub(super) fn journal_input(&mut self, index: usize, input: JournalInput) {
        let JournalInput { from, to, shard, epoch, message } = input;
        let own = self.hosts[index].incarnation();
        let restarted = to.is_some_and(|to| to != own) && self.mutation != Some(Mutation::RestartedMembersCount);
        let member = to.unwrap_or(own);
        let answer = match message {
            JournalMessage::Join { joined } | JournalMessage::Append { joined, .. } if restarted => {
                JournalMessage::Refused { member, joined }
            }
            JournalMessage::Join { joined } => match self.join(index, shard, epoch, joined) {
                Ok(()) => return,
                Err(_) => JournalMessage::Refused { member, joined },
            },
            JournalMessage::Append { joined, durable, write } => {
                self.hosts[index].inherited.forget_replaced(shard, joined, durable);
                let tails = &mut self.hosts[index].tails;
                let kept = match tails.append(shard, epoch, joined, durable, write.clone()) {
                    Err(JournalRefusal::Gap) if self.mutation == Some(Mutation::GapsAccepted) => {
                        tails.append(shard, epoch, joined, write.0 - 1, write)
                    }
                    kept => kept,
                };
                match kept {
                    Ok(held) => JournalMessage::Held { member, joined, held },
                    Err(_) => JournalMessage::Refused { member, joined },
                }
            }
            JournalMessage::Held { member, joined, held } => {
                if let Some(handle) = self.handle(index, shard, epoch) {
                    handle.journal.held(member, joined, held);
                    let known = handle.held.entry(member).or_default();
                    *known = held.max(*known);
                }
                return self.acknowledge(index, shard, epoch);
            }
            JournalMessage::Refused { member, joined } => {
                if let Some(handle) = self.handle(index, shard, epoch) {
                    handle.journal.failed(member, joined);
                }
                return;
            }
            JournalMessage::Read { request, owner, after } if restarted => JournalMessage::Tail {
                request,
                member,
                answer: self.read_inherited(index, shard, member, owner, after),
            },
            JournalMessage::Read { request, owner, after } => match self.read_tail(index, shard, epoch, owner, after) {
                Some(answer) => JournalMessage::Tail { request, member, answer },
                None => JournalMessage::Deposed { request },
            },
            JournalMessage::Tail { request, member, answer } => {
                return self.tail_answered(index, shard, request, member, answer);
            }
            JournalMessage::Unanswered { request } => return self.members_silent(index, shard, request),
            JournalMessage::Deposed { request } => {
                if self.hosts[index].takeovers.get(&shard).is_some_and(|takeover| takeover.request == request) {
                    self.takeover_failed(index, shard);
                }
                return;
            }
            JournalMessage::Flush => {
                if let Some(handle) = self.handle(index, shard, epoch) {
                    handle.flush_planned = false;
                    self.flush(index, shard);
                }
                return;
            }
        };
        self.send_journal(index, from, JournalInput { from: index, to: None, shard, epoch, message: answer });
    }

    fn join(&mut self, index: usize, shard: ShardId, epoch: Epoch, joined: Sequence) -> Result<(), JournalRefusal> {
        match self.hosts[index].tails.join(shard, epoch, joined) {
            Err(JournalRefusal::NewerOwner(_)) if self.mutation == Some(Mutation::OlderOwnersJoined) => {
                self.hosts[index].tails = super::super::journal::JournalTails::new(usize::MAX);
                self.hosts[index].tails.join(shard, epoch, joined)
            }
            joined => joined,
        }
    }

    /// Answers a new owner's request for the kept writes. Returns `None` if a newer owner is known.
    fn read_tail(
        &mut self,
        index: usize,
        shard: ShardId,
        epoch: Epoch,
        owner: Epoch,
        after: Sequence,
    ) -> Option<TailAnswer<WriteOp>> {
        let tails = &mut self.hosts[index].tails;
        if self.mutation != Some(Mutation::NotSealed) && tails.seal(shard, epoch).is_err() {
            return None;
        }
        Some(tails.read(shard, owner, after).map_or(TailAnswer::Lost, TailAnswer::Writes))
    }

    pub(super) fn is_taking_over(&self, index: usize, shard: ShardId, epoch: Epoch) -> bool {
        self.hosts[index].takeovers.get(&shard).is_some_and(|takeover| takeover.epoch == epoch)
    }

    /// Continues an opening after the old owner was fenced.
    pub(super) fn take_over(
        &mut self,
        index: usize,
        shard: ShardId,
        epoch: Epoch,
        last: Sequence,
        end: usize,
        members: Option<JournalRow>,
    ) {
        let members = match self.mutation {
            Some(Mutation::RowReadEarly) => self.hosts[index].early_rows.remove(&shard).flatten(),
            _ => members,
        };
        let Some(row) = members else {
            return self.opened(index, shard, OpenShard::new(epoch, last, end));
        };
        let search = TailSearch::new(&row, last);
        let request = self.next_request();
        let began = self.time;
        let takeover = Takeover { epoch, row, search, request, began, last, end, unwritten: Vec::new() };
        self.hosts[index].takeovers.insert(shard, takeover);
        self.ask_members(index, shard);
    }

    fn next_request(&mut self) -> u64 {
        self.records += 1;
        self.records
    }

    fn ask_members(&mut self, index: usize, shard: ShardId) {
        let request = self.next_request();
        let time = self.time;
        let Some(takeover) = self.hosts[index].takeovers.get_mut(&shard) else { return };
        if time > takeover.began + OPEN_TIMEOUT_MS {
            return self.takeover_failed(index, shard);
        }
        takeover.request = request;
        let epoch = takeover.epoch;
        let owner = takeover.row.epoch;
        let after = takeover.last;
        let members = takeover.search.unanswered().to_vec();
        for member in members {
            self.send_to_member(index, &member, shard, epoch, JournalMessage::Read { request, owner, after });
        }
        let message = JournalMessage::Unanswered { request };
        let input = HostInput::Journal(JournalInput { from: index, to: None, shard, epoch, message });
        self.push(READ_TIMEOUT_MS, ScheduledEvent::HostInput { host: index, input });
    }

    fn current_takeover(&mut self, index: usize, shard: ShardId, request: u64) -> Option<&mut Takeover> {
        self.hosts[index].takeovers.get_mut(&shard).filter(|takeover| takeover.request == request)
    }

    fn members_silent(&mut self, index: usize, shard: ShardId, request: u64) {
        let Some(takeover) = self.current_takeover(index, shard, request) else { return };
        let owner = takeover.row.epoch;
        let members = takeover.search.unanswered().to_vec();
        for member in members {
            let incarnation = member.incarnation;
            let limit_ms = self.hosts[index].journal_wait_ms;
            let report = MemberReport { shard, owner, member, state: MemberState::Silent, limit_ms };
            if self.is_overdue(index, report) || self.mutation == Some(Mutation::UnreachableIsLost) {
                self.tail_answered(index, shard, request, incarnation, TailAnswer::Lost);
            }
        }
        if self.current_takeover(index, shard, request).is_some() {
            self.ask_members(index, shard);
        }
    }

    fn tail_answered(
        &mut self,
        index: usize,
        shard: ShardId,
        request: u64,
        member: Incarnation,
        answer: TailAnswer<WriteOp>,
    ) {
        let unused_request = self.next_request();
        let Some(takeover) = self.current_takeover(index, shard, request) else { return };
        let writes = match takeover.search.answered(member, answer) {
            SearchStep::Waiting => return,
            SearchStep::Found(writes) => Some(writes),
            SearchStep::Lost => None,
        };
        takeover.request = unused_request;
        if writes.is_none() {
            let members = takeover.row.members.clone();
            self.journal_lost(shard, &members);
        }
        self.recover(index, shard, writes.unwrap_or_default());
    }

    /// Writes what the bucket lacks, and at last removes the members.
    fn recover(&mut self, index: usize, shard: ShardId, mut writes: Vec<(Sequence, WriteOp)>) {
        self.trace_event(|| format!("{index} recovers {} writes of shard {shard}", writes.len()));
        let cut = self.random.random_range(0..=writes.len());
        let mutation = self.mutation;
        let Some(takeover) = self.hosts[index].takeovers.get_mut(&shard) else { return };
        let epoch = takeover.epoch;
        let before = takeover.last;
        let end = takeover.end;
        takeover.last = writes.last().map_or(takeover.last, |(last, _)| *last);
        if mutation == Some(Mutation::MembersNamedFirst) {
            let last = takeover.last;
            self.hosts[index].takeovers.remove(&shard);
            let appended = writes.iter().filter(|(_, op)| matches!(op, WriteOp::Append { .. })).count();
            let mut open = OpenShard { queue: writes.into(), ..OpenShard::new(epoch, last, end + appended) };
            let members: Vec<_> = self.hosts[index]
                .node
                .as_ref()
                .map_or(Vec::new(), |node| choose_members(node.view(), shard, &[], &[self.hosts[index].incarnation()]));
            let (write, joining) = open.name(members);
            open.queue.pop_back();
            open.journal.durable(before);
            self.put(index, shard, epoch, vec![write.clone()]);
            for member in joining {
                self.send_to_member(index, &member, shard, epoch, JournalMessage::Join { joined: write.0 });
            }
            return self.opened(index, shard, open);
        }
        if mutation != Some(Mutation::RowKept) {
            takeover.last += 1;
            writes.push((takeover.last, WriteOp::Members(None)));
        }
        let rest = writes.split_off(cut);
        takeover.unwritten = vec![rest, writes];
        self.recovery_written(index, shard, true);
    }

    /// Continues with the next request of a recovery.
    pub(super) fn recovery_written(&mut self, index: usize, shard: ShardId, written: bool) {
        if !written {
            return self.takeover_failed(index, shard);
        }
        let Some(takeover) = self.hosts[index].takeovers.get_mut(&shard) else { return };
        let epoch = takeover.epoch;
        if let Some(writes) = takeover.unwritten.pop() {
            return self.put(index, shard, epoch, writes);
        }
        let Some(Takeover { last, end, .. }) = self.hosts[index].takeovers.remove(&shard) else { return };
        let stored = self.bucket.shard(shard);
        let end = if self.mutation == Some(Mutation::HeadersReadFirst) { end } else { stored.end };
        self.opened(index, shard, OpenShard::new(epoch, last, end));
    }

    fn put(&mut self, index: usize, shard: ShardId, epoch: Epoch, writes: Vec<(Sequence, WriteOp)>) {
        let id = self.next_request();
        let began = self.now(index);
        let request = BucketRequest::Put { shard, epoch, id, writes: Arc::new(writes), began, attempts: PUT_ATTEMPTS };
        self.request(index, request);
    }

    fn takeover_failed(&mut self, index: usize, shard: ShardId) {
        self.hosts[index].takeovers.remove(&shard);
        self.event(index, Event::ShardOpenFailed { shard });
    }

    fn opened(&mut self, index: usize, shard: ShardId, open: OpenShard) {
        let epoch = open.epoch;
        let expected = self.hosts[index].opening.get(&shard).copied();
        let checked = self.checker.opened(index, shard, epoch, expected);
        self.check(checked);
        self.hosts[index].handles.insert(shard, open);
        self.event(index, Event::ShardOpened { shard, epoch });
    }
}

/// What each member has, by incarnation.
pub(super) type HeldWrites = BTreeMap<Incarnation, Sequence>;
