//! A transport for `ureq` that repeats a read after EINTR.
//!
//! A read from a socket with a timeout is never restarted by the kernel (signal(7)). Besides signals, the end of an io_uring that
//! the thread has used interrupts it too.

use std::io::ErrorKind;

use ureq::Error;
use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, NextTimeout, Transport};

#[derive(Debug)]
pub struct RetryingConnector;

impl<In: Transport> Connector<In> for RetryingConnector {
    type Out = Retrying<In>;

    fn connect(&self, _: &ConnectionDetails<'_>, tcp: Option<In>) -> Result<Option<Self::Out>, Error> {
        Ok(tcp.map(Retrying))
    }
}

#[derive(Debug)]
pub struct Retrying<T>(T);

impl<T: Transport> Transport for Retrying<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.0.buffers()
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.0.transmit_output(amount, timeout)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        loop {
            match self.0.await_input(timeout) {
                Err(Error::Io(error)) if error.kind() == ErrorKind::Interrupted => (),
                outcome => return outcome,
            }
        }
    }

    fn is_open(&mut self) -> bool {
        self.0.is_open()
    }
}
