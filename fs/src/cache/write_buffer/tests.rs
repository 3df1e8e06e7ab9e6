use super::*;

fn write(buffer: &mut WriteBuffer, offset: u64, text: &'static str) -> Written {
    buffer.write((offset, text.as_bytes()), 7, Duration::from_secs(1))
}

fn seen(buffer: &WriteBuffer, size: u64) -> String {
    let mut text = vec![b'.'; usize::try_from(size).unwrap()];
    for (offset, data) in buffer.overlay(0, size) {
        let start = usize::try_from(offset).unwrap();
        text[start..start + data.len()].copy_from_slice(&data);
    }
    String::from_utf8(text).unwrap()
}

#[test]
fn reads_see_bytes_in_flight_under_later_writes() {
    let mut buffer = WriteBuffer::default();
    assert!(write(&mut buffer, 0, "aaaa").first);
    let (pieces, _) = buffer.take(Commit::All, 0);
    assert_eq!(pieces.len(), 1);
    assert!(!write(&mut buffer, 2, "bbbb").first);
    assert_eq!(seen(&buffer, 8), "aabbbb..");
    assert_eq!((buffer.end(), buffer.bytes()), (6, 8));
    assert_eq!(buffer.finish_flush(Commit::All, Duration::ZERO), 4);
    assert_eq!(seen(&buffer, 8), "..bbbb..");
    assert!(!buffer.is_clean());
}

#[test]
fn a_failed_writer_gets_everything_in_flight_again() {
    let mut buffer = WriteBuffer::default();
    write(&mut buffer, 0, "aaaa");
    buffer.take(Commit::All, 0);
    buffer.writer_failed();
    write(&mut buffer, 2, "bb");
    let (pieces, replaced) = buffer.take(Commit::All, 0);
    assert_eq!(replaced, 2);
    let bytes: Vec<u8> = pieces.iter().flat_map(|(_, data)| data.to_vec()).collect();
    assert_eq!(bytes, b"aabb");
    assert_eq!(buffer.finish_flush(Commit::All, Duration::ZERO), 4);
    write(&mut buffer, 0, "c");
    assert_eq!(buffer.take(Commit::All, 0).0.len(), 1);
}

#[test]
fn data_of_a_cancelled_flush_is_resent() {
    let mut buffer = WriteBuffer::default();
    write(&mut buffer, 0, "aaaa");
    assert!(!buffer.begin_use());
    buffer.take(Commit::All, 0);
    buffer.end_use();
    assert!(!buffer.begin_use());
    assert!(buffer.take(Commit::All, 0).0.is_empty());
    // No `end_use`, as after a cancellation.
    assert!(buffer.begin_use());
    assert_eq!(buffer.take(Commit::All, 0).0.len(), 1);
}

#[test]
fn one_pump_runs_until_no_long_run_is_left() {
    let mut buffer = WriteBuffer::default();
    let mut next = 0;
    let mut write = |buffer: &mut WriteBuffer| {
        let data = [1; MIN_RUN / 2];
        let pump = buffer.write((next, &data), 7, Duration::ZERO).pump;
        next += data.len() as u64;
        pump
    };
    assert!(!write(&mut buffer));
    assert!(write(&mut buffer));
    assert!(!write(&mut buffer));
    let taken = |buffer: &mut WriteBuffer| -> usize {
        let (pieces, _) = buffer.take_runs(0);
        pieces.iter().map(|(_, data)| data.len()).sum()
    };
    assert_eq!(taken(&mut buffer), MIN_RUN);
    assert!(!write(&mut buffer));
    assert_eq!(taken(&mut buffer), MIN_RUN);
    assert_eq!(taken(&mut buffer), 0);
    assert!(
        !write(&mut buffer) && !write(&mut buffer),
        "it still commits"
    );
    assert!(!buffer.stop_pump());
    assert_eq!([taken(&mut buffer), taken(&mut buffer)], [MIN_RUN, 0]);
    assert!(buffer.is_streaming() && buffer.stop_pump());
    assert!(!write(&mut buffer));
    assert!(write(&mut buffer));
}

#[test]
fn an_unfinished_stream_is_split_at_page_boundaries() {
    let mut buffer = WriteBuffer::default();
    let data = vec![1; MIN_RUN + 100];
    buffer.write((7, &data), 7, Duration::ZERO);
    let (pieces, _) = buffer.take(Commit::Pages, 0);
    assert_eq!(
        pieces.iter().map(|(_, data)| data.len()).sum::<usize>(),
        MIN_RUN
    );
    assert_eq!(
        buffer.finish_flush(Commit::All, Duration::from_secs(3)),
        MIN_RUN
    );
    assert_eq!(buffer.since(), Some(Duration::from_secs(3)));
    // A short continuation is split in the same way.
    buffer.write(
        (MIN_RUN as u64 + 107, &data[..PAGE_SIZE]),
        7,
        Duration::ZERO,
    );
    buffer.take(Commit::Pages, 0);
    assert_eq!(buffer.finish_flush(Commit::All, Duration::ZERO), PAGE_SIZE);
    assert_eq!(buffer.take(Commit::Pages, 0).0.len(), 0);
    assert_eq!(buffer.finish_flush(Commit::All, Duration::from_secs(5)), 0);
    assert_eq!(buffer.since(), Some(Duration::ZERO), "the age is kept");
    buffer.take(Commit::Aged, 0);
    assert_eq!(buffer.finish_flush(Commit::All, Duration::ZERO), 100);
    assert!(buffer.is_clean());
}

#[test]
fn a_queued_commit_frees_the_buffer_unless_it_was_written_again() {
    let mut buffer = WriteBuffer::default();
    write(&mut buffer, 0, "first");
    assert_eq!(buffer.queue_commit(5, 1).map(|all| all.len()), Some(1));
    assert!(buffer.is_queued() && !buffer.is_clean());
    write(&mut buffer, 5, "second");
    assert_eq!(buffer.finish_queued_commit(1), 0);
    assert!(buffer.queue_commit(5, 2).is_none() && !buffer.is_queued());
    assert!(buffer.queue_commit(11, 3).is_some());
    assert_eq!(buffer.finish_queued_commit(3), 11);
    assert!(buffer.is_clean() && buffer.since().is_none());
}

#[test]
fn data_in_flight_is_neither_queued_nor_truncated() {
    let mut buffer = WriteBuffer::default();
    write(&mut buffer, 0, "sent");
    buffer.take(Commit::All, 0);
    assert!(buffer.queue_commit(100, 1).is_none() && buffer.truncate(0).is_none());
    buffer.finish_flush(Commit::All, Duration::ZERO);
    write(&mut buffer, 0, "dirty");
    assert_eq!(buffer.truncate(9), Some(0));
    assert_eq!((buffer.truncate(2), buffer.end()), (Some(3), 2));
    assert_eq!((buffer.truncate(0), buffer.since()), (Some(2), None));
}

#[test]
fn a_stream_commit_keeps_the_age_of_other_data() {
    let mut buffer = WriteBuffer::default();
    write(&mut buffer, 1 << 30, "beside");
    let data = vec![1; MIN_RUN];
    buffer.write((0, &data), 7, Duration::from_secs(2));
    buffer.take_runs(0);
    assert!(!buffer.is_streaming(), "the other data needs a flush");
    // The short run is not taken, even if it would complete a piece of the block.
    assert!(buffer.take_runs(LONG_PIECE as u64 - 3).0.is_empty());
    buffer.take(Commit::Sent, 0);
    assert_eq!(
        buffer.finish_flush(Commit::Sent, Duration::from_secs(3)),
        MIN_RUN
    );
    assert_eq!(buffer.since(), Some(Duration::from_secs(1)));
    buffer.take(Commit::Aged, 0);
    buffer.finish_flush(Commit::Aged, Duration::from_secs(4));
    assert!(buffer.is_clean());
}

#[test]
fn in_flight_data_can_be_committed_in_parts() {
    let mut buffer = WriteBuffer::default();
    for (offset, text) in [(0, "aaaa"), (4, "bbbb")] {
        write(&mut buffer, offset, text);
        buffer.take(Commit::All, 0);
    }
    assert!(buffer.allows_partial_commit());
    assert_eq!(buffer.commit_ranges(std::iter::once(0..4)), (4, false));
    assert_eq!(seen(&buffer, 8), "....bbbb");
    assert_eq!(buffer.since(), Some(Duration::from_secs(1)));
    assert_eq!(buffer.commit_ranges(std::iter::once(4..8)), (4, true));
    assert_eq!(buffer.since(), None);
}

#[test]
fn overwritten_in_flight_data_is_committed_together() {
    let mut buffer = WriteBuffer::default();
    for text in ["old", "new"] {
        write(&mut buffer, 0, text);
        buffer.take(Commit::All, 0);
    }
    assert!(!buffer.allows_partial_commit());
    buffer.finish_flush(Commit::All, Duration::ZERO);
    assert!(buffer.allows_partial_commit());
}

#[test]
fn only_complete_content_populates_the_cache_once() {
    let mut buffer = WriteBuffer::default();
    write(&mut buffer, 0, "aaaa");
    write(&mut buffer, 6, "cc");
    assert_eq!(buffer.content_for_cache(8), None, "there is a hole");
    write(&mut buffer, 4, "bb");
    assert_eq!(
        buffer.content_for_cache(9),
        None,
        "the tail is not buffered"
    );
    assert_eq!(
        buffer.content_for_cache(8),
        Some(Bytes::from_static(b"aaaabbcc"))
    );
    assert_eq!(buffer.content_for_cache(8), None, "already populated");
    buffer.closed();
    buffer.take(Commit::All, 0);
    assert_eq!(buffer.content_for_cache(8), None, "the data is in flight");
    buffer.finish_flush(Commit::All, Duration::ZERO);
    assert_eq!(buffer.content_for_cache(0), None, "the file is empty");
}

#[test]
fn the_oldest_write_determines_the_age() {
    let mut buffer = WriteBuffer::default();
    assert_eq!(buffer.since(), None);
    write(&mut buffer, 0, "a");
    assert_eq!(buffer.since(), Some(Duration::from_secs(1)));
    assert_eq!(buffer.times().map(|t| t.mtime_ns), Some(7));
    buffer.take(Commit::All, 0);
    assert_eq!(
        buffer.since(),
        Some(Duration::from_secs(1)),
        "in-flight data keeps its age"
    );
    buffer.finish_flush(Commit::All, Duration::ZERO);
    assert_eq!((buffer.since(), buffer.times()), (None, None));
}
