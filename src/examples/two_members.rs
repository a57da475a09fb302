//! Starts two members in one process, which exchange a user event and a query: `cargo run --example two_members`.
#![allow(clippy::disallowed_methods, reason = "the example starts a thread")]

use serf::{Agent, Config, Event, QueryRequest, Subscription};
use std::error::Error;
use std::thread;
use std::time::Duration;

fn main() -> Result<(), Box<dyn Error>> {
    let db = Agent::start(Config::new("db-1").bind("127.0.0.1:0").tag("role", "db"))?;
    let events = db.subscribe();
    let reader = thread::spawn(move || handle_events(events));

    let web =
        Agent::start(Config::new("web-1").bind("127.0.0.1:0").tag("role", "web").seeds([db.local_addr()]))?;
    web.wait_until_joined(Duration::from_secs(30))?;
    for member in web.members() {
        println!("web-1 lists {} at {} with {:?}", member.name, member.addr, member.tags);
    }

    web.user_event("deploy", "v1.2")?;
    let mut responses = web.query(QueryRequest::new("load").tag("role", "^db$"))?;
    let response = responses.next().ok_or("no member has responded")?;
    println!("{} has the load {}", response.from, String::from_utf8_lossy(&response.payload));

    web.leave()?;
    db.leave()?;
    Ok(reader.join().map_err(|_| "the reader has panicked")??)
}

/// Prints the events of a member and responds to its queries, until the member stops.
fn handle_events(events: Subscription) -> Result<(), serf::Error> {
    for event in events {
        match event {
            Event::Members(event) => {
                for member in event.members {
                    println!("db-1 sees {:?} of {}", event.kind, member.name);
                }
            }
            Event::User(event) => {
                println!("db-1 receives {} {}", event.name, String::from_utf8_lossy(&event.payload))
            }
            Event::Query(query) if query.name() == "load" => query.respond("0.42")?,
            Event::Lagged(count) => println!("db-1 has missed {count} events"),
            _ => {}
        }
    }
    Ok(())
}
