//! `IORING_OP_SENDMSG_ZC` (with usage reports: Linux 6.2, and stable releases of 6.1), whose memory outlives its completion.
//!
//! The kernel posts two entries with the same user data: the result, flagged `F_MORE` if a notification follows, and the notification,
//! once no packet refers to the pages. A send that fails or is cancelled may get one too. Closing the socket does not hasten it: the
//! kernel still delivers what is queued. The operation ends with the result; its buffers stay here until the notification.

use std::collections::HashMap;

use io_uring::types::Fd;
use io_uring::{cqueue, opcode, squeue};
use nix::libc;

use super::ring::Finished;
use super::slot::InFlight;
use crate::io::kernel::message::Message;
use crate::io::{OpId, PinnedBuffers, SocketId};

/// Asks for `IORING_NOTIF_USAGE_ZC_COPIED` in the notification's result (linux/io_uring.h).
const IORING_SEND_ZC_REPORT_USAGE: u16 = 1 << 3;
const IORING_NOTIF_USAGE_ZC_COPIED: i32 = 1 << 31;

/// MSG_EOR keeps the next send out of this one's last packet. Otherwise the kernel chains their notifications (io_uring/notif.c,
/// `io_link_skb`), and releases nothing for as long as the connection has a backlog.
const FLAGS: libc::c_int = libc::MSG_NOSIGNAL | libc::MSG_WAITALL | libc::MSG_EOR;

/// The sends of one ring whose memory the kernel may read, by user data.
#[derive(Default)]
pub(super) struct ZeroCopySends(HashMap<u64, Pinned>);

struct Pinned {
    buffers: PinnedBuffers,
    /// None until the send has its result.
    sent_bytes: Option<usize>,
}

impl ZeroCopySends {
    /// Whether `id` is free. It may still be in use if its generation has wrapped around while a peer
    /// acknowledged nothing.
    pub(super) fn admits(&self, id: OpId) -> bool {
        !self.0.contains_key(&id.0)
    }

    /// Pins the buffers, and builds the submission queue entry for their send.
    pub(super) fn start(
        &mut self,
        id: OpId,
        socket: SocketId,
        buffers: PinnedBuffers,
        mut message: Box<Message>,
    ) -> (InFlight, squeue::Entry) {
        let data = buffers.parts().to_vec();
        let entry = opcode::SendMsgZc::new(Fd(socket.0), message.describe(&data, None))
            .ioprio(IORING_SEND_ZC_REPORT_USAGE)
            .flags(FLAGS as u32);
        self.0.insert(id.0, Pinned { buffers, sent_bytes: None });
        (InFlight::Send { _data: data, message: Some(message) }, entry.build())
    }

    /// Inspects each completion before the driver does. Returns whether it was a notification, which
    /// completes no operation.
    pub(super) fn intercept(&mut self, finished: &Finished) -> bool {
        if cqueue::notif(finished.flags) {
            if let Some(Pinned { buffers, sent_bytes }) = self.0.remove(&finished.user_data) {
                buffers.release(sent_bytes.unwrap_or(0), finished.result & IORING_NOTIF_USAGE_ZC_COPIED != 0);
            }
            return true;
        }
        if let Some(pinned) = self.0.get_mut(&finished.user_data).filter(|pinned| pinned.sent_bytes.is_none())
        {
            pinned.sent_bytes = Some(usize::try_from(finished.result).unwrap_or(0));
            if !cqueue::more(finished.flags) {
                self.0.remove(&finished.user_data);
            }
        }
        false
    }
}

impl Drop for ZeroCopySends {
    /// A peer may never acknowledge, so a driver does not wait for notifications. It leaks the memory, which must not be reused.
    fn drop(&mut self) {
        Vec::leak(self.0.drain().collect::<Vec<_>>());
    }
}
