//! The messages between a holder and its watchdog, over a pair of Unix sockets.
//!
//! A message is a tag and a 64-bit number. Both ends are the same binary, so there are no versions.

use std::io::{self, IoSlice, IoSliceMut, Read};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, send, sendmsg,
};
use rustix::process::Signal;

/// A message from the holder to the watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Sets the time at which the command is killed.
    Deadline(Duration),
    /// Sets how long descendants may outlive the command.
    Linger(Duration),
    /// Starts the command. It gets SIGTERM this long before it is killed.
    Start { grace: Duration },
    /// Sends a signal to the command.
    Forward(Signal),
    /// Reports a signal to the holder's whole process group, which the command may have left.
    Shared(Signal),
    /// Kills the command and its descendants at once.
    Kill,
}

/// How a process has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ending {
    /// The exit code, as a shell would show it.
    pub code: u8,
    /// Whether a signal has ended it.
    pub by_signal: bool,
}

impl Ending {
    /// The end by SIGINT.
    pub(crate) const INTERRUPTED: Ending = Ending { code: 130, by_signal: true };
}

/// How a command has ended: the watchdog's only message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Report {
    /// It ended in time, and left `stopped` processes behind that did not end by themselves.
    Exited { ending: Ending, stopped: u64 },
    /// It was stopped because of its deadline, or on the holder's order.
    Stopped,
    /// It was not started, because its deadline was too near.
    TooLate,
    /// It was not started, because of the system error with this number.
    Failed(i32),
    /// The watchdog died, so the holder has killed the command.
    Abandoned,
    /// This many of its processes could not be killed.
    Survived(u64),
}

impl Order {
    pub(super) fn send(self, channel: &UnixStream) -> io::Result<()> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        match self {
            Order::Deadline(at) => write(channel, 0, millis(at)),
            Order::Start { grace } => write(channel, 1, millis(grace)),
            Order::Forward(signal) => write(channel, 2, signal.as_raw().unsigned_abs().into()),
            Order::Kill => write(channel, 3, 0),
            Order::Shared(signal) => write(channel, 4, signal.as_raw().unsigned_abs().into()),
            Order::Linger(time) => write(channel, 5, millis(time)),
        }
    }

    pub(super) fn receive(channel: &UnixStream) -> io::Result<Self> {
        let signal = |number: u64| number.try_into().ok().and_then(Signal::from_named_raw);
        let order = match read(channel)? {
            (0, at) => Some(Order::Deadline(Duration::from_millis(at))),
            (1, grace) => Some(Order::Start { grace: Duration::from_millis(grace) }),
            (2, number) => signal(number).map(Order::Forward),
            (3, _) => Some(Order::Kill),
            (4, number) => signal(number).map(Order::Shared),
            (5, time) => Some(Order::Linger(Duration::from_millis(time))),
            _ => None,
        };
        order.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

impl Report {
    pub(super) fn send(self, channel: &UnixStream) -> io::Result<()> {
        match self {
            Report::Exited { ending, stopped } => {
                let ending = u16::from_le_bytes([ending.code, ending.by_signal.into()]);
                write(channel, 0, (stopped << u16::BITS) | u64::from(ending))
            }
            Report::Stopped => write(channel, 1, 0),
            Report::TooLate => write(channel, 2, 0),
            Report::Failed(error) => write(channel, 3, error.unsigned_abs().into()),
            Report::Abandoned => write(channel, 4, 0),
            Report::Survived(count) => write(channel, 5, count),
        }
    }

    pub(super) fn receive(channel: &UnixStream) -> io::Result<Self> {
        let report = match read(channel)? {
            (0, number) => {
                let [code, by_signal, ..] = number.to_le_bytes();
                let ending = Ending { code, by_signal: by_signal != 0 };
                Some(Report::Exited { ending, stopped: number >> u16::BITS })
            }
            (1, _) => Some(Report::Stopped),
            (2, _) => Some(Report::TooLate),
            (3, error) => error.try_into().ok().map(Report::Failed),
            (4, _) => Some(Report::Abandoned),
            (5, count) => Some(Report::Survived(count)),
            _ => None,
        };
        report.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

fn write(channel: &UnixStream, tag: u8, number: u64) -> io::Result<()> {
    let mut message = [tag; 9];
    message[1..].copy_from_slice(&number.to_le_bytes());
    // Neither end may hang on the other. A Unix socket takes so short a message whole or not at
    // all.
    send(channel, &message, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
    Ok(())
}

fn read(mut channel: &UnixStream) -> io::Result<(u8, u64)> {
    let mut message = [0; 9];
    channel.read_exact(&mut message)?;
    let [tag, number @ ..] = message;
    Ok((tag, u64::from_le_bytes(number)))
}

/// Sends an open file to the other end.
pub(super) fn send_descriptor(channel: &UnixStream, file: BorrowedFd<'_>) -> io::Result<()> {
    let files = [file];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    assert!(control.push(SendAncillaryMessage::ScmRights(&files)), "it has space for one");
    sendmsg(channel, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives the file of [`send_descriptor`].
pub(super) fn receive_descriptor(channel: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(channel, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let file = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    file.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_arrives_as_it_was_sent() {
        let (near, far) = UnixStream::pair().unwrap();
        let time = Duration::from_millis(86_400_001);
        let times = [Order::Deadline(time), Order::Linger(time), Order::Start { grace: time }];
        let signals = [Order::Forward(Signal::USR1), Order::Shared(Signal::INT), Order::Kill];
        for order in times.into_iter().chain(signals) {
            order.send(&near).unwrap();
            assert_eq!(Order::receive(&far).unwrap(), order);
        }
        let plain = [Report::Stopped, Report::TooLate, Report::Abandoned];
        let exited = Report::Exited { ending: Ending::INTERRUPTED, stopped: 300 };
        let numbered = [exited, Report::Failed(11), Report::Survived(3)];
        for report in plain.into_iter().chain(numbered) {
            report.send(&far).unwrap();
            assert_eq!(Report::receive(&near).unwrap(), report);
        }
        drop(far);
        assert!(Report::receive(&near).is_err());
    }
}
