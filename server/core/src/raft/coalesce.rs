//! Merges the messages of one [`super::Ready`], so that fewer are sent and answered.
//!
//! Invariant: a receiver ends in the same state as if it had got all the original messages.

use super::message::{Message, MessageKind};

/// Appends are not merged beyond this payload.
const MAX_PAYLOAD_BYTES: usize = 1 << 20;

/// Joins appends that continue each other, and keeps only the last of several acknowledgements.
pub fn coalesce(messages: Vec<Message>) -> Vec<Message> {
    let mut merged: Vec<(Message, usize)> = Vec::new();
    for message in messages {
        let bytes = message.payload_bytes();
        match merged.iter_mut().rfind(|(earlier, _)| earlier.to == message.to) {
            Some((earlier, sum))
                if continues(earlier, &message) && *sum + bytes <= MAX_PAYLOAD_BYTES =>
            {
                earlier.entries.extend(message.entries);
                earlier.commit = message.commit;
                *sum += bytes;
            }
            Some((earlier, _)) if acknowledges_more(earlier, &message) => *earlier = message,
            _ => merged.push((message, bytes)),
        }
    }
    merged.into_iter().map(|(message, _)| message).collect()
}

fn both(kind: MessageKind, first: &Message, second: &Message) -> bool {
    first.kind == kind && second.kind == kind && first.term == second.term
}

fn continues(first: &Message, second: &Message) -> bool {
    both(MessageKind::Append, first, second)
        && first.index + first.entries.len() as u64 == second.index
}

fn acknowledges_more(first: &Message, second: &Message) -> bool {
    both(MessageKind::AppendAnswer, first, second)
        && !(first.reject || second.reject)
        && first.index <= second.index
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Entry;
    use crate::raftpb::EntryKind;

    fn append(to: u64, after: u64, last: u64, bytes: usize) -> Message {
        let entry =
            |index| Entry { kind: EntryKind::Normal, term: 1, index, data: vec![0; bytes].into() };
        let entries = (after + 1..=last).map(entry).collect();
        Message { index: after, entries, commit: last, ..Message::new(MessageKind::Append, to) }
    }

    #[test]
    fn only_contiguous_appends_to_one_member_are_joined() {
        let sent =
            vec![append(2, 0, 1, 1), append(3, 1, 2, 1), append(2, 1, 3, 1), append(2, 4, 5, 1)];
        assert_eq!(coalesce(sent), [append(2, 0, 3, 1), append(3, 1, 2, 1), append(2, 4, 5, 1)]);
        assert_eq!(coalesce(vec![append(2, 0, 1, 1 << 20), append(2, 1, 2, 1)]).len(), 2);
        assert_eq!(
            coalesce(vec![append(2, 0, 1, 1), Message { term: 2, ..append(2, 1, 2, 1) }]).len(),
            2
        );
    }

    #[test]
    fn refusals_and_the_highest_acknowledgement_are_kept() {
        let answer = |(index, reject)| Message {
            index,
            reject,
            ..Message::new(MessageKind::AppendAnswer, 2)
        };
        let sent = [(1, false), (3, false), (2, false), (9, true), (10, false)].map(answer);
        assert_eq!(coalesce(sent.to_vec()), sent[1..]);
    }
}
