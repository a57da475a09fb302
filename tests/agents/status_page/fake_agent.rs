//! A server with the page of a real agent, whose data and faults the test chooses.

use crate::harness::Network;
use crate::http::{send, start_with_http};
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

const DATA_HEAD: &str = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";

#[derive(Clone)]
pub(super) enum Reply {
    Data(Value),
    /// Data that arrives in pieces during this number of seconds.
    SlowData(Value, usize),
    /// Nothing but the page itself, as from an agent that has frozen after serving it.
    Silence,
}

pub(super) struct FakeAgent {
    pub(super) url: String,
    reply: Arc<Mutex<Reply>>,
}

impl FakeAgent {
    pub(super) fn start(net: &Network, reply: Reply) -> FakeAgent {
        let (_agent, addr) = start_with_http(net, "n1", 1);
        let page = send(addr, "GET / HTTP/1.0\r\n\r\n");
        let listener = TcpListener::bind((net.ip(2), 0)).unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let reply = Arc::new(Mutex::new(reply));
        let shared = reply.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (page, reply) = (page.clone(), shared.clone());
                thread::spawn(move || serve(&stream, &page, &reply));
            }
        });
        FakeAgent { url, reply }
    }

    pub(super) fn set_reply(&self, reply: Reply) {
        *self.reply.lock().unwrap() = reply;
    }
}

fn serve(mut stream: &TcpStream, page: &str, reply: &Mutex<Reply>) -> io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let request: String = lines.take_while(|line| !line.is_empty()).collect();
    let reply = reply.lock().unwrap().clone();
    match reply {
        _ if request.starts_with("GET / ") => stream.write_all(page.as_bytes()),
        Reply::Silence => io::copy(&mut stream, &mut io::sink()).map(drop),
        _ if request.starts_with("HEAD / ") => stream.write_all(DATA_HEAD.as_bytes()),
        Reply::Data(data) => stream.write_all(format!("{DATA_HEAD}{data}").as_bytes()),
        Reply::SlowData(data, seconds) => {
            let response = format!("{DATA_HEAD}{data}");
            for piece in response.as_bytes().chunks(response.len() / seconds) {
                stream.write_all(piece)?;
                thread::sleep(Duration::from_secs(1));
            }
            Ok(())
        }
    }
}
