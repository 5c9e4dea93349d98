//! The structures that sendmsg(2) and accept(2) take.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::RawFd;

use bytes::Bytes;
use nix::libc;

use super::blocking::uninterrupted;
use crate::bounds::{SEND_BUFFERS_MAX, TRANSFER_BYTES_MAX};
use crate::io::RecordType;

/// Where the kernel puts the address of an accepted connection.
pub(in crate::io) struct Peer {
    address: libc::sockaddr_storage,
    len: libc::socklen_t,
}

/// The header and buffer list of a vectored send.
pub(in crate::io) struct Message {
    header: libc::msghdr,
    parts: [libc::iovec; SEND_BUFFERS_MAX],
    /// The control message, which is sent only with a TLS record that is not application data.
    control: RecordTypeControl,
}

/// The control message that sets a TLS record's type (CMSG_SPACE(1) bytes).
#[repr(C)]
struct RecordTypeControl {
    header: libc::cmsghdr,
    record_type: u8,
}

/// The flags of every send. A peer that has closed causes an error, not SIGPIPE.
pub(in crate::io) fn send_flags(data: &[Bytes], more: bool) -> libc::c_int {
    let is_truncated = data.len() > SEND_BUFFERS_MAX;
    libc::MSG_NOSIGNAL | if more || is_truncated { libc::MSG_MORE } else { 0 }
}

impl Message {
    pub fn empty() -> Box<Message> {
        const NOTHING: libc::iovec = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 };
        // SAFETY: all zeros is a valid msghdr: no address, no parts, no control data.
        let header: libc::msghdr = unsafe { std::mem::zeroed() };
        // SAFETY: all zeros is a valid cmsghdr.
        let mut control: RecordTypeControl = unsafe { std::mem::zeroed() };
        // SAFETY: CMSG_LEN only does arithmetic.
        control.header.cmsg_len = unsafe { libc::CMSG_LEN(1) } as _;
        control.header.cmsg_level = libc::SOL_TLS;
        control.header.cmsg_type = libc::TLS_SET_RECORD_TYPE;
        Box::new(Message { header, parts: [NOTHING; SEND_BUFFERS_MAX], control })
    }

    /// The header for a send of a prefix of `data`. It is valid as long as the message and the bytes stay where they are.
    pub fn describe(&mut self, data: &[Bytes], record: Option<RecordType>) -> *const libc::msghdr {
        self.point_to(data);
        self.set_record_type(record.filter(|record| *record != RecordType::DATA));
        &raw const self.header
    }

    /// Sends a prefix of `data` on this thread, and returns its length. EAGAIN means that the socket is full.
    pub fn try_send(
        &mut self,
        socket: RawFd,
        data: &[Bytes],
        more: bool,
        record: Option<RecordType>,
    ) -> io::Result<usize> {
        let flags = send_flags(data, more) | libc::MSG_DONTWAIT;
        if let ([one], None) = (data, record) {
            // SAFETY: the bytes outlive the call.
            return uninterrupted(|| unsafe { libc::send(socket, one.as_ptr().cast(), one.len(), flags) });
        }
        let header = self.describe(data, record);
        // SAFETY: the header points into the message and to the bytes, which outlive the call.
        uninterrupted(|| unsafe { libc::sendmsg(socket, header, flags) })
    }

    /// Sets the TLS record type. None means application data.
    fn set_record_type(&mut self, record: Option<RecordType>) {
        let (control, length) = match record {
            Some(RecordType(record_type)) => {
                self.control.record_type = record_type;
                ((&raw mut self.control).cast(), size_of::<RecordTypeControl>())
            }
            None => (std::ptr::null_mut(), 0),
        };
        self.header.msg_control = control;
        self.header.msg_controllen = length as _;
    }

    fn point_to(&mut self, data: &[Bytes]) {
        let mut room = TRANSFER_BYTES_MAX;
        let mut count = 0;
        for (part, bytes) in self.parts.iter_mut().zip(data) {
            let len = bytes.len().min(room);
            room -= len;
            count += 1;
            *part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: len };
        }
        self.header.msg_iov = self.parts.as_mut_ptr();
        self.header.msg_iovlen = count;
    }
}

impl Peer {
    pub fn unknown() -> Peer {
        // SAFETY: all zeros is a valid sockaddr_storage.
        let address: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
        Peer { address, len: size_of::<libc::sockaddr_storage>() as libc::socklen_t }
    }

    /// The second and third argument of accept(2).
    pub fn as_target(&mut self) -> (*mut libc::sockaddr, *mut libc::socklen_t) {
        ((&raw mut self.address).cast(), &raw mut self.len)
    }

    pub fn address(&self) -> SocketAddr {
        match i32::from(self.address.ss_family) {
            libc::AF_INET6 => {
                // SAFETY: the kernel says that it wrote a sockaddr_in6, which fits
                // and is aligned in the storage.
                let v6 = unsafe { &*(&raw const self.address).cast::<libc::sockaddr_in6>() };
                let ip = Ipv6Addr::from(v6.sin6_addr.s6_addr);
                let port = u16::from_be(v6.sin6_port);
                SocketAddr::V6(SocketAddrV6::new(ip, port, v6.sin6_flowinfo, v6.sin6_scope_id))
            }
            libc::AF_INET => {
                // SAFETY: the kernel says that it wrote a sockaddr_in, which fits
                // and is aligned in the storage.
                let v4 = unsafe { &*(&raw const self.address).cast::<libc::sockaddr_in>() };
                let ip = Ipv4Addr::from(u32::from_be(v4.sin_addr.s_addr));
                SocketAddr::V4(SocketAddrV4::new(ip, u16::from_be(v4.sin_port)))
            }
            _ => SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)),
        }
    }
}
