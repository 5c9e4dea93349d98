//! The minimum cost of a cold read: a bare loop that reads an uncached file, computes its checksum, and sends
//! it over loopback. It tries both of a broker's methods (direct reads and sendfile), and prints a line of
//! JSON for each.

use std::fs::{self, File};
use std::hint::black_box;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{ptr, slice, thread};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::libc;
use nix::time::ClockId;
use thalweg_benches::directory;
use thalweg_benches::options::{self, Options};
use thalweg_engine_core::io::AlignedBuf;
use thalweg_protocol::checksum::crc32c;

const CHUNK_BYTES: usize = 1 << 20;

type Method = fn(&Path, usize, &mut TcpStream) -> io::Result<()>;
const METHODS: [(&str, Method); 2] = [("direct", read_direct), ("sendfile", map_and_sendfile)];

/// Runs the measurement, and keeps the file for the next run.
pub fn measure(options: &Options, bytes: usize, reader_cpu: Option<usize>) -> io::Result<()> {
    let (path, chunks) = (options.dir.join("replay"), bytes.div_ceil(CHUNK_BYTES));
    let bytes = chunks * CHUNK_BYTES;
    directory::claim(&options.dir)?;
    if fs::metadata(&path).map_or(true, |file| file.len() != bytes as u64) {
        write_file(&path, chunks)?;
    }
    for (name, method) in METHODS {
        posix_fadvise(File::open(&path)?, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let mut socket = TcpStream::connect(listener.local_addr()?)?;
        let reader = thread::spawn(move || discard(listener.accept()?.0, reader_cpu));
        let (began, cpu_before) = (Instant::now(), thread_cpu()?);
        method(&path, bytes, &mut socket)?;
        let (seconds, cpu) = (began.elapsed().as_secs_f64(), (thread_cpu()? - cpu_before).as_secs_f64());
        drop(socket);
        let received = reader.join().map_err(|_panic| io::Error::other("the reader panicked"))??;
        println!(
            r#"{{"method": "{name}", "bytes": {received}, "seconds": {seconds}, "cpu_seconds": {cpu}}}"#
        );
    }
    Ok(())
}

fn thread_cpu() -> io::Result<Duration> {
    Ok(ClockId::CLOCK_THREAD_CPUTIME_ID.now()?.into())
}

/// Writes random bytes, because a virtual disk may compress or skip zeros.
fn write_file(path: &Path, chunks: usize) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    File::open("/dev/urandom")?.read_exact(&mut chunk)?;
    let mut file = File::create(path)?;
    (0..chunks).try_for_each(|_| file.write_all(&chunk))?;
    file.sync_all()
}

/// Returns the number of bytes received.
fn discard(mut socket: TcpStream, cpu: Option<usize>) -> io::Result<usize> {
    options::pin(cpu)?;
    let (mut buffer, mut total) = (vec![0; CHUNK_BYTES], 0);
    loop {
        match socket.read(&mut buffer)? {
            0 => return Ok(total),
            bytes => total += bytes,
        }
    }
}

fn read_direct(path: &Path, bytes: usize, socket: &mut TcpStream) -> io::Result<()> {
    let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(path)?;
    let mut buffer = AlignedBuf::zeroed(CHUNK_BYTES);
    for position in (0..bytes).step_by(CHUNK_BYTES) {
        file.read_exact_at(&mut buffer, position as u64)?;
        black_box(crc32c(&buffer));
        socket.write_all(&buffer)?;
    }
    Ok(())
}

fn map_and_sendfile(path: &Path, bytes: usize, socket: &mut TcpStream) -> io::Result<()> {
    let file = File::open(path)?;
    // SAFETY: The kernel chooses the address of a new mapping.
    let address =
        unsafe { libc::mmap(ptr::null_mut(), bytes, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: The file has this length, nothing else writes it, and the slice is not used after `munmap`.
    let mapped = unsafe { slice::from_raw_parts(address.cast::<u8>(), bytes) };
    let sent = mapped.chunks(CHUNK_BYTES).try_for_each(|chunk| {
        black_box(crc32c(chunk));
        sendfile(socket, &file, chunk.len())
    });
    // SAFETY: This is the mapping from above.
    unsafe { libc::munmap(address, bytes) };
    sent
}

/// Sends from the file's position, and advances it.
fn sendfile(socket: &TcpStream, file: &File, mut bytes: usize) -> io::Result<()> {
    while bytes > 0 {
        // SAFETY: Both descriptors are open, and the offset may be null.
        match unsafe { libc::sendfile(socket.as_raw_fd(), file.as_raw_fd(), ptr::null_mut(), bytes) } {
            ..0 => return Err(io::Error::last_os_error()),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            sent => bytes -= sent as usize,
        }
    }
    Ok(())
}
