//! The interface to the async runtime: the only file that names async-std or smol.
//!
//! All asynchronous waiting goes through here: accepting, handshakes, dialling, DNS, UDP, the
//! control thread, the client library and the demo. Streams and sockets implement the `futures-io`
//! traits, so callers use `futures_lite` and do not depend on the runtime. async-std is no longer
//! developed, and `--no-default-features --features rt-smol` builds the same program on smol. Both
//! runtimes are built from smol's crates. If both features are on, async-std is used.
//!
//! Invariant: the two runtimes behave alike. Where they differ, this file decides: for example,
//! dropping a task handle detaches the task in one and cancels it in the other. Not here: the data
//! plane, which has its own poll loop.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

#[cfg(feature = "signals")]
use futures_lite::StreamExt;
use thiserror::Error;

#[cfg(not(any(feature = "rt-async-std", feature = "rt-smol")))]
compile_error!("choose a runtime: feature rt-async-std (the default) or rt-smol");

#[cfg(feature = "rt-async-std")]
mod runtime {
    use std::future::Future;
    use std::time::Duration;

    pub use async_std::net::{TcpListener, TcpStream, UdpSocket};
    pub use async_std::task::block_on;

    pub(super) type Handle<T> = async_std::task::JoinHandle<T>;

    pub(super) fn spawn<T: Send + 'static>(
        future: impl Future<Output = T> + Send + 'static,
    ) -> Handle<T> {
        async_std::task::spawn(future)
    }

    pub(super) fn detach<T>(handle: Handle<T>) {
        drop(handle);
    }

    pub(super) fn adopt<S, T: From<S>>(socket: S) -> std::io::Result<T> {
        Ok(socket.into())
    }

    pub(super) async fn sleep(duration: Duration) {
        async_std::task::sleep(duration).await;
    }

    pub(super) async fn blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        async_std::task::spawn_blocking(work).await
    }
}

#[cfg(all(feature = "rt-smol", not(feature = "rt-async-std")))]
mod runtime {
    use std::future::Future;
    use std::time::Duration;

    pub use smol::block_on;
    pub use smol::net::{TcpListener, TcpStream, UdpSocket};

    pub(super) type Handle<T> = smol::Task<T>;

    pub(super) fn spawn<T: Send + 'static>(
        future: impl Future<Output = T> + Send + 'static,
    ) -> Handle<T> {
        smol::spawn(future)
    }

    pub(super) fn detach<T>(handle: Handle<T>) {
        handle.detach();
    }

    pub(super) fn adopt<S, T: TryFrom<S, Error = std::io::Error>>(socket: S) -> std::io::Result<T> {
        socket.try_into()
    }

    pub(super) async fn sleep(duration: Duration) {
        smol::Timer::after(duration).await;
    }

    pub(super) async fn blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        smol::unblock(work).await
    }
}

/// A TCP socket that accepts connections; bind it with `TcpListener::bind`.
pub use runtime::TcpListener;
/// A TCP connection. A clone is another handle to the same connection.
pub use runtime::TcpStream;
/// A UDP socket; bind it with `UdpSocket::bind`.
pub use runtime::UdpSocket;
/// Runs a future to completion on the calling thread.
pub use runtime::block_on;

/// A handle to a spawned task.
///
/// Await it for its result, [`Task::detach`] it or [`Task::cancel`] it. A task whose handle is
/// merely dropped keeps running, with either runtime.
#[must_use = "await the task, detach it or cancel it"]
#[derive(Debug)]
pub struct Task<T>(Option<runtime::Handle<T>>);

impl<T> Task<T> {
    fn handle(&mut self) -> runtime::Handle<T> {
        self.0.take().expect("a task's handle is taken only by what ends it")
    }

    /// Lets the task run on in the background.
    pub fn detach(mut self) {
        runtime::detach(self.handle());
    }

    /// Stops the task at its next await point, and waits until it has stopped. Returns its result
    /// if it had already finished.
    pub async fn cancel(mut self) -> Option<T> {
        let handle = self.handle();
        handle.cancel().await
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        if let Some(handle) = self.0.take() {
            runtime::detach(handle);
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let handle = self.0.as_mut().expect("a task is not polled after it was ended");
        Pin::new(handle).poll(context)
    }
}

/// Starts a task on the runtime's threads. It must not block; see [`blocking`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
    // Boxed, so that the runtime's task code is compiled once for each result type and not for each
    // caller.
    let future: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(future);
    Task(Some(runtime::spawn(future)))
}

/// Runs blocking work, such as file access or DNS, on a thread pool for that purpose.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Boxed for the same reason as in `spawn`.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    runtime::blocking(work).await
}

/// Waits for `duration`.
pub async fn sleep(duration: Duration) {
    runtime::sleep(duration).await;
}

/// The time limit passed. The future was dropped unfinished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the time allowed is over")]
pub struct TimedOut;

impl From<TimedOut> for io::Error {
    fn from(timed_out: TimedOut) -> Self {
        io::Error::new(io::ErrorKind::TimedOut, timed_out)
    }
}

/// Waits for a future, but no longer than `limit`. If both are ready at once, the future wins.
pub async fn timeout<T>(limit: Duration, future: impl Future<Output = T>) -> Result<T, TimedOut> {
    let (mut future, mut over) = (pin!(future), pin!(sleep(limit)));
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(done) => Poll::Ready(Ok(done)),
        Poll::Pending => over.as_mut().poll(context).map(|()| Err(TimedOut)),
    })
    .await
}

/// Resolves `host:port` with the system's resolver, on a blocking thread.
pub async fn resolve(endpoint: &str) -> io::Result<Vec<SocketAddr>> {
    let endpoint = endpoint.to_owned();
    blocking(move || endpoint.to_socket_addrs().map(Iterator::collect)).await
}

/// Opens a TCP connection within `limit`. It has `TCP_NODELAY`, because frames are written whole
/// and none should wait for the next.
pub async fn connect(addr: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let stream = timeout(limit, TcpStream::connect(addr)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The time since the machine was booted. Unlike an `Instant`, it goes on while the machine is suspended.
#[doc(hidden)]
pub fn since_boot() -> Duration {
    use nix::time::ClockId;
    #[cfg(target_os = "linux")]
    let clock = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::CLOCK_MONOTONIC;
    // Through the C library, like the wall clock, so that a tool which fakes the time reaches both.
    clock.now().expect("the system has this clock").into()
}

/// The TCP keepalive settings of a connection, and its limit on unacknowledged data.
struct Keepalive {
    /// The idle time before the first probe.
    idle: Duration,
    /// The time between two probes.
    probes: Duration,
    /// The connection ends when data or probes stay unacknowledged for so long.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux can do this"))]
    unacknowledged_ms: u32,
}

/// Members answer each other's heartbeats within seconds, so their connections can time out early.
const MEMBER: Keepalive = Keepalive {
    idle: Duration::from_secs(10),
    probes: Duration::from_secs(5),
    unacknowledged_ms: 10_000,
};
/// A client may stop reading for a moment, and a full receive window also counts towards the
/// timeout. The probes span 20 s, so that an idle connection survives an outage of 15 s whenever it
/// begins.
const CLIENT: Keepalive = Keepalive {
    idle: Duration::from_secs(10),
    probes: Duration::from_secs(2),
    unacknowledged_ms: 30_000,
};

impl Keepalive {
    /// Applies the settings to a connection. Only Linux can limit how long data stays
    /// unacknowledged. Other systems use their own limit, which may be a quarter of an hour.
    fn watch(&self, stream: &TcpStream) -> io::Result<()> {
        use rustix::net::sockopt;
        sockopt::set_socket_keepalive(stream, true)?;
        sockopt::set_tcp_keepidle(stream, self.idle)?;
        sockopt::set_tcp_keepintvl(stream, self.probes)?;
        #[cfg(target_os = "linux")]
        sockopt::set_tcp_user_timeout(stream, self.unacknowledged_ms)?;
        Ok(())
    }
}

/// Sets the TCP timeouts for a connection between members: the system closes it within 10 to 20
/// seconds if nothing sent on it arrives, or if the other end does not read for that long.
///
/// A firewall that has forgotten a connection silently drops its packets, while new connections and
/// datagrams get through.
pub fn end_when_unheard(stream: &TcpStream) -> io::Result<()> {
    MEMBER.watch(stream)
}

/// Sets the TCP timeouts for either end of a client's connection: the system closes it within about
/// half a minute after the other machine has vanished, or if the other end does not read for that
/// long. Without them an idle connection would stay open for ever.
pub fn end_when_gone(stream: &TcpStream) -> io::Result<()> {
    CLIENT.watch(stream)
}

/// Lets the other end of a connection stop reading for any time, after [`end_when_gone`]. An idle
/// connection to a machine that has vanished still ends within half a minute, but one with unacknowledged
/// data only when the system stops retransmitting (tcp(7)), so the caller should watch for that itself.
#[doc(hidden)]
pub fn allow_slow_reader(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    let probing = Duration::from_millis(CLIENT.unacknowledged_ms.into()) - CLIENT.idle;
    sockopt::set_tcp_keepcnt(stream, probing.div_duration_f32(CLIENT.probes) as u32)?;
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(stream, 0)?;
    Ok(())
}

/// Hands a listening socket to the runtime.
#[doc(hidden)]
pub fn adopt_listener(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    runtime::adopt(listener)
}

/// Hands a bound UDP socket to the runtime.
#[doc(hidden)]
pub fn adopt_udp(socket: std::net::UdpSocket) -> io::Result<UdpSocket> {
    runtime::adopt(socket)
}

/// Takes a connection out of the runtime, for a driver with its own poll loop. The connection stays
/// open and non-blocking, and unread bytes can still be read.
///
/// `stream` must be the last handle, because other clones would go on competing for the bytes.
pub fn into_std(stream: TcpStream) -> io::Result<std::net::TcpStream> {
    // Both runtimes share the socket between clones of the stream, so it cannot be moved out: a
    // second descriptor of the same connection is made, and the first closes with `stream`.
    let descriptor = stream.as_fd().try_clone_to_owned()?;
    let socket = std::net::TcpStream::from(descriptor);
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// SIGINT and SIGTERM, by which people and service managers ask a process to stop.
#[cfg(feature = "signals")]
#[derive(Debug)]
pub struct StopSignals(async_signal::Signals);

#[cfg(feature = "signals")]
impl StopSignals {
    /// Listens from now on; the signals no longer end the process by themselves.
    pub fn listen() -> io::Result<Self> {
        use async_signal::Signal;
        async_signal::Signals::new([Signal::Int, Signal::Term]).map(StopSignals)
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> io::Result<&'static str> {
        match self.0.next().await {
            Some(Ok(async_signal::Signal::Int)) => Ok("SIGINT"),
            Some(Ok(_)) => Ok("SIGTERM"),
            Some(Err(error)) => Err(error),
            None => Err(io::Error::other("the signal pipe was closed")),
        }
    }
}

/// SIGHUP, by which tools ask a service to reload its files.
#[cfg(feature = "signals")]
#[derive(Debug)]
pub struct Hangups(async_signal::Signals);

#[cfg(feature = "signals")]
impl Hangups {
    /// Listens from now on; the signal no longer ends the process.
    pub fn listen() -> io::Result<Self> {
        async_signal::Signals::new([async_signal::Signal::Hup]).map(Hangups)
    }

    /// Waits for the next SIGHUP.
    pub async fn next(&mut self) -> io::Result<()> {
        let closed = || io::Error::other("the signal pipe was closed");
        self.0.next().await.ok_or_else(closed)?.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::{AsyncReadExt, AsyncWriteExt};
    use std::io::{Read, Write};

    #[test]
    fn a_socket_taken_from_the_runtime_stays_open_and_loses_nothing() {
        let (listener, addr) = block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            (listener, addr)
        });
        let taken = block_on(async {
            let mut near = connect(addr, Duration::from_secs(5)).await.unwrap();
            let (mut far, _) = listener.accept().await.unwrap();
            near.write_all(b"first, second").await.unwrap();
            let mut read = [0; 7];
            far.read_exact(&mut read).await.unwrap();
            assert_eq!(&read, b"first, ");
            let mut far = into_std(far).unwrap();
            far.set_nonblocking(false).unwrap();
            let rest = blocking(move || {
                let mut rest = [0; 6];
                far.read_exact(&mut rest).unwrap();
                assert_eq!(&rest, b"second");
                far.write_all(b"answer").unwrap();
                far
            });
            let far = rest.await;
            let mut answer = [0; 6];
            near.read_exact(&mut answer).await.unwrap();
            assert_eq!(&answer, b"answer");
            assert!(near.nodelay().unwrap());
            far
        });
        drop(taken);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn connections_stay_watched_once_they_are_taken_from_the_runtime() {
        use rustix::net::sockopt;
        type Watch = fn(&TcpStream) -> io::Result<()>;
        let watches: [(Watch, Keepalive); 2] =
            [(end_when_unheard, MEMBER), (end_when_gone, CLIENT)];
        block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            for (watch, expected) in watches {
                let near = connect(listener.local_addr().unwrap(), Duration::from_secs(5)).await;
                for stream in [near.unwrap(), listener.accept().await.unwrap().0] {
                    watch(&stream).unwrap();
                    let socket = into_std(stream).unwrap();
                    let limit = sockopt::tcp_user_timeout(&socket).unwrap();
                    assert_eq!(limit, expected.unacknowledged_ms);
                    assert!(sockopt::socket_keepalive(&socket).unwrap());
                    assert_eq!(sockopt::tcp_keepidle(&socket).unwrap(), expected.idle);
                    assert_eq!(sockopt::tcp_keepintvl(&socket).unwrap(), expected.probes);
                }
            }
        });
    }

    #[test]
    fn a_dropped_task_runs_on_and_a_cancelled_one_does_not() {
        block_on(async {
            let (ran, seen) = async_channel::bounded(1);
            drop(spawn(async move { ran.send(()).await }));
            assert_eq!(seen.recv().await, Ok(()));

            let (never, seen) = async_channel::bounded::<()>(1);
            let stuck = spawn(async move {
                std::future::pending::<()>().await;
                drop(never);
            });
            assert_eq!(stuck.cancel().await, None);
            assert!(seen.recv().await.is_err(), "its end of the channel is gone with it");
            assert_eq!(spawn(async { 7 }).await, 7);
        });
    }

    #[test]
    fn timeouts_end_what_does_not_end() {
        block_on(async {
            let never = std::future::pending::<()>();
            assert_eq!(timeout(Duration::from_millis(1), never).await, Err(TimedOut));
            assert_eq!(timeout(Duration::ZERO, async { 3 }).await, Ok(3));
        });
    }

    #[test]
    fn names_resolve() {
        let found = block_on(resolve("localhost:7400")).unwrap();
        assert!(found.iter().all(|addr| addr.ip().is_loopback() && addr.port() == 7400));
        assert!(!found.is_empty());
        assert!(block_on(resolve("no port here")).is_err());
    }
}
