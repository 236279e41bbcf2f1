//! The queue of messages for one broker.

use std::collections::VecDeque;
use std::time::Duration;

use lockgate_cluster_state::Message;
use lockgate_common::limits;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Messages of more than this age are dropped: the sender has sent newer ones since, or has stopped.
const MAX_MESSAGE_AGE: Duration = Duration::from_secs(3);

/// Keeps the newest messages for the task that delivers them.
#[derive(Default)]
pub(super) struct MessageQueue {
    waiting: Mutex<VecDeque<QueuedMessage>>,
    message_added: Notify,
}

struct QueuedMessage {
    queued_at: Instant,
    message: Message,
}

impl MessageQueue {
    /// Adds a message. A full queue drops the oldest one.
    pub(super) fn push(&self, message: Message) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|older| !supersedes(&message, &older.message));
        if waiting.len() >= limits::PEER_QUEUE {
            waiting.pop_front();
        }
        waiting.push_back(QueuedMessage { queued_at: Instant::now(), message });
        drop(waiting);
        self.message_added.notify_one();
    }

    /// Waits until the queue has a message.
    pub(super) async fn filled(&self) {
        while self.is_empty() {
            self.message_added.notified().await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Takes the oldest message that has not expired.
    pub(super) fn take(&self) -> Option<Message> {
        let mut waiting = self.waiting.lock();
        drop_expired(&mut waiting);
        waiting.pop_front().map(|oldest| oldest.message)
    }

    pub(super) fn drop_expired(&self) {
        drop_expired(&mut self.waiting.lock());
    }
}

/// Whether `newer` replaces `older` in the queue. Heartbeats and answers describe a whole state, so on a slow
/// connection older ones would only delay the newest.
fn supersedes(newer: &Message, older: &Message) -> bool {
    match (newer, older) {
        (Message::Heartbeat(_), Message::Heartbeat(_)) => true,
        (Message::Answer(newer), Message::Answer(older)) => newer.to == older.to,
        _ => false,
    }
}

fn drop_expired(waiting: &mut VecDeque<QueuedMessage>) {
    while waiting.front().is_some_and(|oldest| oldest.queued_at.elapsed() > MAX_MESSAGE_AGE) {
        waiting.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(round: u64) -> Message {
        Message::Ask { round, controller: 1 }
    }

    #[tokio::test(start_paused = true)]
    async fn message_queue_full_or_expired_drops_oldest() {
        let queue = MessageQueue::default();
        for round in 0..limits::PEER_QUEUE as u64 + 2 {
            queue.push(ask(round));
        }
        queue.filled().await;
        assert_eq!(queue.take(), Some(ask(2)));
        tokio::time::sleep(MAX_MESSAGE_AGE + Duration::from_millis(1)).await;
        queue.push(ask(1_000));
        assert_eq!(queue.take(), Some(ask(1_000)));
        assert_eq!(queue.take(), None);
        assert!(tokio::time::timeout(Duration::from_secs(1), queue.filled()).await.is_err());
    }
}
