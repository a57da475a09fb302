//! Socket statistics from the kernel (`/proc/net`).

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

/// State of a TCP listener in the kernel's tables.
const LISTENING: &str = "0A";

/// Returns the addresses of all UDP sockets and TCP listeners.
///
/// A trial `bind` is no substitute. If another thread starts a program at that moment, the new process keeps the
/// socket open until its `exec`, and on a busy machine the test then finds its own address in use.
pub(crate) fn bound_addresses() -> Vec<SocketAddr> {
    let udp = rows("/proc/net/udp").chain(rows("/proc/net/udp6"));
    // The kernel lists listeners first.
    let listeners = |table| rows(table).take_while(|row| row[3] == LISTENING);
    let tcp = listeners("/proc/net/tcp").chain(listeners("/proc/net/tcp6"));
    udp.chain(tcp)
        .map(|row| parse_address(&row[1]).unwrap_or_else(|| panic!("no address: {row:?}")))
        .collect()
}

/// Returns the columns of each socket in a table. A kernel without IPv6 has no tables for it.
fn rows(table: &str) -> impl Iterator<Item = Vec<String>> + use<> {
    let lines = File::open(table).into_iter().flat_map(|file| BufReader::new(file).lines());
    lines.map_while(Result::ok).skip(1).map(|line| line.split_whitespace().map(str::to_string).collect())
}

/// Parses `IP:PORT` in hexadecimal. The IP address consists of 32-bit numbers in native byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut octets = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        octets.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(octets) {
        Ok(v4) => IpAddr::from(v4),
        Err(octets) => IpAddr::from(<[u8; 16]>::try_from(octets).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// Returns the number of received bytes that the owner of a UDP socket has not read yet. IPv4 only.
pub(crate) fn unread_bytes(socket: SocketAddr) -> u64 {
    receive_queue("/proc/net/udp", socket)
}

/// Returns the number of connections that a TCP listener has not accepted yet. IPv4 only.
pub(crate) fn unaccepted_connections(listener: SocketAddr) -> u64 {
    receive_queue("/proc/net/tcp", listener)
}

/// Returns the number of datagrams that the kernel dropped because the socket's receive buffer was full. IPv4 only.
pub(crate) fn dropped_datagrams(socket: SocketAddr) -> u64 {
    let row = socket_columns("/proc/net/udp", socket);
    // The drop counter is the last column.
    row.last().and_then(|drops| drops.parse().ok()).unwrap_or(0)
}

fn receive_queue(table: &str, socket: SocketAddr) -> u64 {
    let row = socket_columns(table, socket);
    // Columns: number, local address, remote address, state, queues (`sending:receiving`), …
    let queues = row.get(4).and_then(|queues| queues.split_once(':'));
    queues.and_then(|(_, receiving)| u64::from_str_radix(receiving, 16).ok()).unwrap_or(0)
}

/// Returns the columns of the table for the socket that is bound to this address and not connected. Returns an empty
/// list if there is no such socket.
fn socket_columns(table: &str, socket: SocketAddr) -> Vec<String> {
    let SocketAddr::V4(v4) = socket else { panic!("{socket} is not IPv4") };
    // The kernel prints the address as one hexadecimal number in native byte order.
    let local = format!(" {:08X}:{:04X} 00000000:0000 ", u32::from_ne_bytes(v4.ip().octets()), v4.port());
    // The kernel lists listeners first. Reading all the thousands of connections after them would take long.
    let table = BufReader::new(File::open(table).expect("the kernel lists its sockets"));
    let row = table.lines().map_while(Result::ok).find(|line| line.contains(&local)).unwrap_or_default();
    row.split_whitespace().map(str::to_string).collect()
}
