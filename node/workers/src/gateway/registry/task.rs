//! Sends a task to a worker: in one message, or in parts if the worker can't receive a message of
//! that length.

use bytes::Bytes;
use prost::Message as _;
use quorus_proto::v1::{Task, TaskPart, work_response::Message};

/// Upper bound for the bytes that a message adds to a task or to a part of it.
const FRAME_BYTES: usize = 64;

/// The messages that bring a task to a worker that receives at most `max_message_bytes` in one
/// message. 0 means any length.
pub(super) fn messages(task: Task, max_message_bytes: u64) -> Vec<Message> {
    let room = room(max_message_bytes);
    if fits(&task, max_message_bytes) {
        return vec![Message::Task(task)];
    }
    let mut left = Bytes::from(task.encode_to_vec());
    let mut parts = Vec::new();
    while !left.is_empty() {
        let data = left.split_to(left.len().min(room));
        parts.push(Message::TaskPart(TaskPart { data, last: left.is_empty() }));
    }
    parts
}

/// True if a worker with this limit takes the message whole.
pub(super) fn fits(message: &impl prost::Message, max_message_bytes: u64) -> bool {
    room(max_message_bytes) == 0 || message.encoded_len() <= room(max_message_bytes)
}

fn room(max_message_bytes: u64) -> usize {
    usize::try_from(max_message_bytes).unwrap_or(usize::MAX).saturating_sub(FRAME_BYTES)
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{Payload, WorkResponse};

    use super::*;

    fn task(bytes: usize) -> Task {
        let input = Payload { data: vec![b'1'; bytes].into(), encoding: String::new() };
        Task { lease: "l".into(), input: Some(input), ..Task::default() }
    }

    #[test]
    fn a_task_that_fits_or_whose_worker_takes_any_length_comes_as_a_whole() {
        for (bytes, max) in [(100_000, 0), (60_000, 65_536)] {
            assert_eq!(messages(task(bytes), max), [Message::Task(task(bytes))]);
        }
    }

    #[test]
    fn a_longer_task_comes_in_parts_that_fit_and_give_it_together() {
        let parts = messages(task(200_000), 65_536);
        assert_eq!(parts.len(), 4);
        let mut bytes = Vec::new();
        for (place, message) in parts.into_iter().enumerate() {
            assert!(WorkResponse { message: Some(message.clone()) }.encoded_len() <= 65_536);
            let Message::TaskPart(part) = message else { panic!("{message:?}") };
            bytes.extend_from_slice(&part.data);
            assert_eq!(part.last, place == 3);
        }
        assert_eq!(Task::decode(bytes.as_slice()).unwrap(), task(200_000));
    }
}
