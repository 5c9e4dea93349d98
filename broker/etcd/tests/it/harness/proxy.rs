//! A proxy in front of one member, which delays, drops or answers the requests that a test selects.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use thalweg_config::EtcdConfig;

use super::{Member, config, free_address};

#[derive(Clone, Copy)]
pub enum Action {
    Delay(Duration),
    /// Closes the connection, and keeps the request for [`Proxy::deliver_dropped`].
    Drop,
    /// Closes the connection after the member has responded.
    DropResponse,
    /// Sends this text in the member's place.
    Respond(&'static str),
}

type Rule = Box<dyn FnMut(&str) -> Option<Action> + Send>;

#[derive(Default)]
struct State {
    rule: Option<Rule>,
    requests: Vec<String>,
    dropped: Vec<String>,
    watches: Vec<TcpStream>,
}

pub struct Proxy {
    pub address: SocketAddr,
    member: SocketAddr,
    state: Arc<Mutex<State>>,
}

pub fn is_write(request: &str) -> bool {
    request.contains("request_put")
}

pub fn is_watch(request: &str) -> bool {
    request.starts_with("POST /v3/watch")
}

impl Proxy {
    pub fn to(member: &Member) -> Proxy {
        Proxy::balancing(&[member])
    }

    /// Gives each connection to the next member in turn.
    pub fn balancing(members: &[&Member]) -> Proxy {
        let members = Vec::from_iter(members.iter().map(|member| member.address));
        let proxy = Proxy { address: free_address(), member: members[0], state: Arc::default() };
        let listener = TcpListener::bind(proxy.address).unwrap();
        let state = Arc::clone(&proxy.state);
        thread::spawn(move || {
            for (client, member) in listener.incoming().flatten().zip(members.into_iter().cycle()) {
                let state = Arc::clone(&state);
                thread::spawn(move || relay(&client, member, &state));
            }
        });
        proxy
    }

    pub fn config(&self) -> EtcdConfig {
        config(&[self.address])
    }

    /// Replaces the rule with one for the next `count` matching requests.
    pub fn next(&self, mut count: usize, matches: fn(&str) -> bool, action: Action) {
        self.state.lock().unwrap().rule = Some(Box::new(move |request| {
            count = count.checked_sub(1).filter(|_| matches(request))?;
            Some(action)
        }));
    }

    pub fn always(&self, matches: fn(&str) -> bool, action: Action) {
        self.next(usize::MAX, matches, action);
    }

    /// Separates the clients from the member until [`heal`](Self::heal).
    pub fn cut(&self) {
        self.always(|_| true, Action::Drop);
        self.end_watches();
    }

    pub fn heal(&self) {
        self.state.lock().unwrap().rule = None;
    }

    pub fn end_watches(&self) {
        self.state.lock().unwrap().watches.drain(..).for_each(|client| close(&client));
    }

    /// How many matching requests have arrived.
    pub fn count(&self, matches: fn(&str) -> bool) -> usize {
        self.state.lock().unwrap().requests.iter().filter(|request| matches(request)).count()
    }

    /// Lets the member execute the dropped requests late.
    pub fn deliver_dropped(&self) {
        let dropped = std::mem::take(&mut self.state.lock().unwrap().dropped);
        assert!(!dropped.is_empty());
        for request in dropped {
            assert_eq!(deliver(self.member, &request).unwrap(), "HTTP/1.1 200 OK\r\n");
        }
    }
}

fn relay(client: &TcpStream, member: SocketAddr, state: &Mutex<State>) -> io::Result<()> {
    let server = &TcpStream::connect(member)?;
    client.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            drop(io::copy(&mut { server }, &mut { client }));
            close(client);
        });
        let outcome = forward_requests(client, server, state);
        close(server);
        outcome
    })
}

fn forward_requests(mut client: &TcpStream, mut server: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    loop {
        let request = read_request(&mut reader)?;
        let mut locked = state.lock().unwrap();
        let action = locked.rule.as_mut().and_then(|rule| rule(&request));
        locked.requests.push(request.clone());
        locked.dropped.extend(matches!(action, Some(Action::Drop)).then(|| request.clone()));
        locked.watches.extend(is_watch(&request).then(|| client.try_clone().unwrap()));
        drop(locked);
        match action.unwrap_or(Action::Delay(Duration::ZERO)) {
            Action::Delay(delay) => {
                thread::sleep(delay);
                server.write_all(request.as_bytes())?;
            }
            Action::Drop => return Ok(()),
            Action::DropResponse => return deliver(server.peer_addr()?, &request).map(drop),
            Action::Respond(text) => client.write_all(text.as_bytes())?,
        }
    }
}

fn read_request(reader: &mut impl BufRead) -> io::Result<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        if reader.read_line(&mut request)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = request.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    reader.take(length.unwrap()).read_to_string(&mut request)?;
    Ok(request)
}

/// Returns the response's status line.
fn deliver(member: SocketAddr, request: &str) -> io::Result<String> {
    let (mut server, mut status) = (TcpStream::connect(member)?, String::new());
    server.write_all(request.as_bytes())?;
    BufReader::new(server).read_line(&mut status)?;
    Ok(status)
}

fn close(stream: &TcpStream) {
    let _may_be_closed = stream.shutdown(Shutdown::Both);
}
