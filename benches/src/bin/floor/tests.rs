//! The floor on a real ring, with each technique, against clients on loopback.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use tempfile::TempDir;

use super::*;

/// A topic with four partitions, as a string on the wire.
const TOPIC: &[u8] = b"\0\x03t.4";
const RECORDS_PER_BATCH: i32 = 2;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

const TECHNIQUES: [&[&str]; 7] = [
    &[],
    &["--lockstep"],
    &["--multishot"],
    &["--registered-files"],
    &["--registered-buffers", "false"],
    &["--skip-send-completions"],
    &["--multishot", "--registered-files", "--batch-completions", "4"],
];

/// A batch of `bytes` of which only the base offset, the record count and the CRC are meaningful.
fn batch(base_offset: i64, bytes: usize) -> Vec<u8> {
    let mut batch = Vec::from_iter(0..251).repeat(bytes.div_ceil(251));
    batch.truncate(bytes);
    batch[..8].copy_from_slice(&base_offset.to_be_bytes());
    batch[57..61].copy_from_slice(&RECORDS_PER_BATCH.to_be_bytes());
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

fn request((key, version): (i16, i16), correlation: i32, body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_i32(10 + body.len() as i32);
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(correlation);
    frame.put_i16(-1);
    frame.put_slice(body);
    frame
}

fn produce(correlation: i32, bytes: usize) -> Vec<u8> {
    produce_to(&[0], correlation, bytes)
}

fn produce_to(partitions: &[i32], correlation: i32, bytes: usize) -> Vec<u8> {
    let mut body = Vec::new();
    // Transactional id, acks; timeout, topics.
    [-1, 1].into_iter().for_each(|field| body.put_i16(field));
    [1000, 1].into_iter().for_each(|field| body.put_i32(field));
    body.put_slice(TOPIC);
    body.put_i32(partitions.len() as i32);
    for partition in partitions {
        body.put_i32(*partition);
        body.put_i32(bytes as i32);
        body.put_slice(&batch(0, bytes));
    }
    request((0, 7), correlation, &body)
}

/// Epoch 0 opens a session.
fn fetch(epoch: i32, max_wait: Duration, offsets: &[(i32, i64)]) -> Vec<u8> {
    let mut body = Vec::new();
    // Replica, wait, minimum and maximum bytes; isolation level; session id and epoch, topics.
    [-1, max_wait.as_millis() as i32, 1, i32::MAX].into_iter().for_each(|field| body.put_i32(field));
    body.put_i8(0);
    [epoch.min(1), epoch, offsets.len().min(1) as i32].into_iter().for_each(|field| body.put_i32(field));
    if !offsets.is_empty() {
        body.put_slice(TOPIC);
        body.put_i32(offsets.len() as i32);
    }
    for &(partition, offset) in offsets {
        [partition, -1].into_iter().for_each(|field| body.put_i32(field));
        [offset, -1].into_iter().for_each(|field| body.put_i64(field));
        body.put_i32(PARTITION_BYTES_MAX);
    }
    // No forgotten topics, and no rack.
    body.put_bytes(0, 4 + 2);
    request((1, 11), 0, &body)
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT / 2)).unwrap();
    stream
}

/// Returns the response's body.
fn expect_response(stream: &mut TcpStream, correlation: i32) -> Bytes {
    let mut size = [0; 4];
    stream.read_exact(&mut size).unwrap();
    let mut response = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut response).unwrap();
    let mut response = Bytes::from(response);
    assert_eq!(response.get_i32(), correlation);
    response
}

fn call(stream: &mut TcpStream, request: &[u8]) -> Bytes {
    stream.write_all(request).unwrap();
    expect_response(stream, 0)
}

fn expect_disconnect(stream: &mut TcpStream, request: &[u8]) {
    stream.write_all(request).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

/// Produces a batch to each partition, and returns their base offsets.
fn append(stream: &mut TcpStream, partitions: &[i32], bytes: usize) -> Vec<i64> {
    let response = call(stream, &produce_to(partitions, 0, bytes));
    let (results, _throttle_time) = response[4 + TOPIC.len() + 4..].as_chunks::<30>();
    results.iter().map(|result| (&result[6..]).get_i64()).collect()
}

/// The index, high watermark and batches of each partition in a Fetch response.
fn fetched(mut response: Bytes) -> Vec<(i32, i64, Vec<u8>)> {
    assert_eq!((response.get_i32(), response.get_i16(), response.get_i32()), (0, 0, 1));
    let mut partitions = Vec::new();
    for _ in 0..response.get_i32() {
        assert_eq!(response.split_to(TOPIC.len()), TOPIC);
        for _ in 0..response.get_i32() {
            let (partition, error, high_watermark) =
                (response.get_i32(), response.get_i16(), response.get_i64());
            assert_eq!(error, 0);
            response.advance(8 + 8 + 4 + 4);
            let bytes = response.get_i32() as usize;
            partitions.push((partition, high_watermark, response.split_to(bytes).to_vec()));
        }
    }
    assert!(response.is_empty());
    partitions
}

/// None if the kernel forbids io_uring or lacks a technique. The floor is leaked, because operations stay in flight.
fn start(options: &[&str]) -> Option<(&'static mut Floor, TempDir)> {
    let dir = TempDir::new_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let common =
        ["floor", "--dir", dir.path().to_str().unwrap(), "--journal-bytes", "33554432", "--crc", "true"];
    match Floor::new(
        &Cli::parse_from(common.iter().chain(options)),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    ) {
        Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::PermissionDenied) => {
            writeln!(io::stderr(), "\nskipped floor: {options:?}: {error}").unwrap();
            None
        }
        floor => Some((Box::leak(Box::new(floor.unwrap())), dir)),
    }
}

/// Serves `client` until it has ended and its connections are closed, and returns all completions.
fn serve(options: &[&str], client: fn(SocketAddr)) -> Option<Vec<Finished>> {
    let (floor, _dir) = start(options)?;
    let address = floor.listener.local_addr().unwrap();
    let (done, is_done) = std::sync::mpsc::channel();
    let client = thread::spawn(move || {
        let outcome = thread::spawn(move || client(address)).join();
        done.send(()).unwrap();
        // A new connection wakes the floor's event loop.
        TcpStream::connect(address).unwrap();
        outcome.unwrap();
    });
    let (mut all, mut finished, mut has_ended) = (Vec::new(), Vec::new(), false);
    while !has_ended || !floor.connections.is_empty() {
        floor.turn(&mut finished).unwrap();
        all.extend(&finished);
        has_ended |= is_done.try_recv().is_ok();
    }
    client.join().unwrap();
    Some(all)
}

/// More connections than the buffer ring has buffers, with pipelined requests both smaller and larger than a buffer.
fn pipelining_clients(address: SocketAddr) {
    let sizes = [100, 16_000, 200_000, 100];
    let requests: Vec<u8> = (0..).zip(sizes).flat_map(|(id, bytes)| produce(id, bytes)).collect();
    let mut streams: Vec<_> = (0..40).map(|_| connect(address)).collect();
    for _ in 0..2 {
        streams.iter_mut().for_each(|stream| stream.write_all(&requests).unwrap());
        for stream in &mut streams {
            for id in 0..sizes.len() as i32 {
                expect_response(stream, id);
            }
        }
    }
    let mut damaged = produce(0, 100);
    *damaged.last_mut().unwrap() ^= 1;
    expect_disconnect(&mut streams[0], &damaged);
    // This client leaves without reading its responses.
    streams[1].write_all(&requests).unwrap();
}

fn ten_requests(address: SocketAddr) {
    let mut stream = connect(address);
    for id in 0..10 {
        stream.write_all(&produce(id, 100)).unwrap();
        expect_response(&mut stream, id);
    }
}

#[test]
fn every_technique_delivers_requests_intact_and_in_order() {
    for options in TECHNIQUES.into_iter().chain([&["--once"][..], &["--segments", "false"]]) {
        serve(options, pipelining_clients);
    }
}

#[test]
fn techniques_save_the_operations_that_they_are_meant_to() {
    let count = |techniques, counts: fn(&&Finished) -> bool| {
        serve(techniques, ten_requests).map(|all| all.iter().filter(counts).count())
    };
    let is_send = |finished: &&Finished| finished.purpose == Purpose::Send;
    let ends_receive = |finished: &&Finished| {
        finished.purpose == Purpose::Receive
            && finished.result().is_ok_and(|bytes| bytes > 0)
            && !finished.has_more()
    };
    let Some(sends) = count(&[], is_send) else { return };
    assert_eq!((sends, count(&[], ends_receive)), (10, Some(10)));
    assert_eq!(count(&["--skip-send-completions"], is_send), Some(0));
    assert_eq!(count(&["--multishot"], ends_receive), Some(0));
}

#[test]
fn each_partition_has_its_own_offsets_and_each_producer_its_own_id() {
    serve(&[], |address| {
        let stream = &mut connect(address);
        assert_eq!(append(stream, &[1, 3], 100), [0, 0]);
        assert_eq!(append(stream, &[3, 2], 100), [2, 0]);
        let init_producer_id = request((22, 1), 0, &[0xff, 0xff, 0, 0, 0, 0]);
        assert_ne!(call(stream, &init_producer_id), call(stream, &init_producer_id));
        expect_disconnect(stream, &produce_to(&[4], 0, 100));
    });
}

fn tailing_consumer(address: SocketAddr) {
    let (producer, consumer) = (&mut connect(address), &mut connect(address));
    append(producer, &[0, 1, 2], 100);
    append(producer, &[1, 0], 200);
    let both = [batch(0, 100), batch(2, 200)].concat();
    let response = call(consumer, &fetch(0, TIMEOUT, &[(0, 0), (1, 2), (3, 0)]));
    assert_eq!(fetched(response), [(0, 4, both.clone()), (1, 4, batch(2, 200))]);

    let (began, max_wait) = (Instant::now(), Duration::from_millis(70));
    assert_eq!(fetched(call(consumer, &fetch(1, max_wait, &[(0, 4), (1, 4)]))), []);
    assert!(began.elapsed() >= max_wait);

    consumer.write_all(&fetch(2, TIMEOUT, &[])).unwrap();
    append(producer, &[2], 100);
    append(producer, &[3], 300);
    assert_eq!(fetched(expect_response(consumer, 0)), [(3, 2, batch(0, 300))]);

    let seek = fetch(3, TIMEOUT, &[(0, 0), (3, 2)]);
    assert_eq!(fetched(call(consumer, &seek)), [(0, 4, both)]);
    // The consumer leaves while its fetch waits.
    consumer.write_all(&fetch(4, max_wait, &[(0, 4)])).unwrap();
}

#[test]
fn a_fetch_session_waits_for_new_batches_of_its_partitions() {
    for techniques in TECHNIQUES {
        serve(techniques, tailing_consumer);
    }
}

#[test]
fn a_consumer_reads_across_chunks_until_its_batches_leave_the_memory() {
    serve(&[], |address| {
        let (stream, lagging) = (&mut connect(address), &mut connect(address));
        call(lagging, &fetch(0, Duration::ZERO, &[(0, 0)]));
        // One batch exceeds the limit of a fetch, so each response has exactly one.
        let bytes = PARTITION_BYTES_MAX as usize + 1000;
        append(stream, &[0], bytes);
        for epoch in 0..=(segment::MEMORY_BYTES / bytes as u64) as i32 {
            append(stream, &[0], bytes);
            let offset = i64::from(epoch * RECORDS_PER_BATCH);
            let response = call(stream, &fetch(epoch, TIMEOUT, &[(0, offset)]));
            assert!(fetched(response) == [(0, offset + 4, batch(offset, bytes))], "offset {offset}");
        }
        expect_disconnect(lagging, &fetch(1, TIMEOUT, &[]));
    });
}

#[test]
fn a_fetch_that_cannot_be_served_closes_its_connection() {
    serve(&["--once"], |address| {
        append(&mut connect(address), &[0], 100);
        // Not in memory, beyond the end, an unknown partition, and no session.
        for (epoch, partition, offset) in [(0, 0, 0), (0, 0, 3), (0, 4, 0), (1, 0, 2)] {
            expect_disconnect(&mut connect(address), &fetch(epoch, TIMEOUT, &[(partition, offset)]));
        }
    });
}

/// Runs the floor until a commit's write completes, and withholds that completion from it.
fn next_write(floor: &mut Floor) -> Finished {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        assert!(Instant::now() < deadline, "no commit was started");
        if !mem::replace(&mut floor.is_ticking, true) {
            floor.ring.tick();
        }
        floor.log.pump(&mut floor.ring).unwrap();
        let mut finished = Vec::new();
        floor.ring.turn(&mut finished).unwrap();
        let write = finished.extract_if(.., |entry| entry.purpose == Purpose::Commit).next();
        finished.into_iter().for_each(|entry| floor.finish(entry).unwrap());
        if let Some(write) = write {
            return write;
        }
    }
}

#[test]
fn one_connection_has_two_commits_in_flight_and_the_second_waits_for_the_first() {
    let Some((floor, _dir)) = start(&[]) else { return };
    let mut stream = connect(floor.listener.local_addr().unwrap());
    let [first, second] = [0, 1].map(|id| {
        thread::scope(|scope| {
            scope.spawn(|| stream.write_all(&produce(id, 300_000)).unwrap());
            next_write(floor)
        })
    });
    floor.finish(second).unwrap();
    assert_eq!(floor.log.tail.readable_offsets("t.4", 0), 0..0);
    assert_eq!(floor.log.tail.committed_from(0).count(), 0);
    assert!(floor.connections[0].outbox.unsent().is_empty());
    floor.finish(first).unwrap();
    assert_eq!(floor.log.tail.readable_offsets("t.4", 0), 0..4);
    floor.turn(&mut Vec::new()).unwrap();
    expect_response(&mut stream, 0);
    expect_response(&mut stream, 1);
}
