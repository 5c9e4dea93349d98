//! The floor on a real ring, with each technique, against clients on loopback.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use bytes::BufMut;

use super::*;

/// The size of a response to [`produce`], and the position of its correlation id.
const RESPONSE_BYTES: usize = 53;
const CORRELATION: std::ops::Range<usize> = 4..8;

const TECHNIQUES: [&[&str]; 6] = [
    &[],
    &["--multishot"],
    &["--registered-files"],
    &["--registered-buffers", "false"],
    &["--skip-send-completions"],
    &["--multishot", "--registered-files", "--batch-completions", "4"],
];

/// Produce, version 7, with a batch of `bytes` of which only the CRC is meaningful.
fn produce(correlation: i32, bytes: usize) -> Vec<u8> {
    let mut batch: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let mut body = vec![0, 0, 0, 7];
    body.put_i32(correlation);
    // Client id, transactional id, acks; timeout, topics; the topic's name; partitions, partition, size.
    [-1, -1, 1].into_iter().for_each(|field| body.put_i16(field));
    [1000, 1].into_iter().for_each(|field| body.put_i32(field));
    body.put_slice(&[0, 1, b't']);
    [1, 0, bytes as i32].into_iter().for_each(|field| body.put_i32(field));
    body.put_slice(&batch);
    [&(body.len() as i32).to_be_bytes(), &body[..]].concat()
}

fn expect_response(stream: &mut TcpStream, correlation: i32) {
    let mut response = [0; RESPONSE_BYTES];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(response[CORRELATION], correlation.to_be_bytes());
}

/// Serves `client` until it has ended and its connections are closed, and returns all completions.
/// None if the kernel forbids io_uring or lacks a technique.
fn serve(techniques: &[&str], client: fn(SocketAddr)) -> Option<Vec<Finished>> {
    let name = format!("floor-{}-{:?}", std::process::id(), thread::current().id());
    let dir = std::env::current_exe().unwrap().with_file_name(name);
    let common = [
        "floor",
        "--dir",
        dir.to_str().unwrap(),
        "--journal-bytes",
        "33554432",
        "--segments",
        "false",
        "--crc",
        "true",
    ];
    let floor = Floor::new(&Cli::parse_from(common.iter().chain(techniques)));
    std::fs::remove_dir_all(dir).unwrap();
    let floor = match floor {
        Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::PermissionDenied) => {
            writeln!(io::stderr(), "\nskipped floor: {techniques:?}: {error}").unwrap();
            return None;
        }
        floor => Box::leak(Box::new(floor.unwrap())),
    };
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
    while !has_ended || !floor.connections.all.is_empty() {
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
    let mut streams: Vec<_> = (0..40).map(|_| TcpStream::connect(address).unwrap()).collect();
    for _ in 0..2 {
        streams.iter_mut().for_each(|stream| stream.write_all(&requests).unwrap());
        for stream in &mut streams {
            (0..sizes.len() as i32).for_each(|id| expect_response(stream, id));
        }
    }
    let mut damaged = produce(0, 100);
    *damaged.last_mut().unwrap() ^= 1;
    streams[0].write_all(&damaged).unwrap();
    assert_eq!(streams[0].read(&mut [0]).unwrap(), 0, "a wrong CRC closes the connection");
    // This client leaves without reading its responses.
    streams[1].write_all(&requests).unwrap();
}

fn ten_requests(address: SocketAddr) {
    let mut stream = TcpStream::connect(address).unwrap();
    for id in 0..10 {
        stream.write_all(&produce(id, 100)).unwrap();
        expect_response(&mut stream, id);
    }
}

#[test]
fn every_technique_delivers_requests_intact_and_in_order() {
    for techniques in TECHNIQUES {
        serve(techniques, pipelining_clients);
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
